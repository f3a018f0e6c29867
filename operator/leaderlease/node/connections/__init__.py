"""The connections of a node, to other members and from clients, and the limits on them."""
