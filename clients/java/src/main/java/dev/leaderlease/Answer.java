package dev.leaderlease;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.List;

/** The fields of all answers that the library reads. */
final class Answer {
    record Term(int shard, long term, long remainingMs) {}

    String error;
    String id;
    String name;
    String lease;
    String cause;
    String reason;
    long term;
    long remainingMs;
    long waitedMs;
    long waitMs;
    long sleepMs;
    long tick;
    int attempt;
    int slot;
    int count;
    Boolean released;
    Boolean recorded;
    List<Term> terms;
    transient int status;
    transient long askedAtNanos;

    boolean isFromSidecar() {
        return error != null || lease != null || remainingMs + sleepMs > 0 || released != null || recorded != null;
    }

    /** Counts from before the request, so a slow answer cannot move it. */
    long deadlineNanos(long remainingMs) {
        return askedAtNanos + MILLISECONDS.toNanos(waitedMs + remainingMs);
    }
}
