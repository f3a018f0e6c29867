"""What ``leaderlease run`` needs in an image that has nothing of ours: a copy of itself, and the program's probes."""
