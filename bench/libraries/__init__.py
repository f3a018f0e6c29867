"""The benchmark of the libraries for Go, Node.js and Java."""
