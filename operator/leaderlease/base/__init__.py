"""What all programs build on. This file imports nothing, so that a program loads only the parts that it uses."""
