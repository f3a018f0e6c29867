"""Changes the members of the quorum, and copies registers between them."""
