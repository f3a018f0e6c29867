"""Work that can hang, such as writing a log or a file, done in threads so that no event loop waits for it."""
