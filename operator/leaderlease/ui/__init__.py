"""The read-only web page that ``leaderlease ui`` serves on the user's machine."""
