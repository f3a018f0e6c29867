"""Background threads that keep blocking work, such as writing logs or files, off the event loop."""
