package dev.leaderlease;

/** The work had to stop, because its lease has ended or is about to. */
public final class LeaseLostException extends RuntimeException {
    private static final long serialVersionUID = 1;

    LeaseLostException(String why, Throwable cause) {
        super("the lease has ended: " + why, cause);
    }
}
