"""The port that the program connects to, and the pass-through of its other requests to the API server."""
