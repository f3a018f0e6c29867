"""The SDK for programs without an event loop. Import it as ``leaderlease.blocking``."""
