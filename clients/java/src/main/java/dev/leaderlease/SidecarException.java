package dev.leaderlease;

/** The sidecar has refused a request, such as one with a wrong name, limit or schedule, or has not answered. */
public sealed class SidecarException extends RuntimeException permits LockedException {
    private static final long serialVersionUID = 1;

    private final int status;

    SidecarException(String message, int status, Throwable cause) {
        super(message, cause);
        this.status = status;
    }

    /** The HTTP status of the answer, or 0 if there was none. */
    public int status() {
        return status;
    }

    /** Whether the same request can only fail again. */
    boolean isFinal() {
        return status != 0 && status < 500 && status != 408 && status != LockedException.STATUS && status != 429;
    }
}
