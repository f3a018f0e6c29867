package dev.leaderlease;

/** Others still held the lock, or all slots, at the end of the wait. */
public final class LockedException extends SidecarException {
    static final int STATUS = 423;
    private static final long serialVersionUID = 1;

    LockedException(String message) {
        super(message, STATUS, null);
    }
}
