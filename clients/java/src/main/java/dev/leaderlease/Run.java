package dev.leaderlease;

import java.time.Instant;

/** One start of a scheduled job. */
public final class Run extends Lease {
    private final Instant tick;
    private final int attempt;

    Run(Answer turn) {
        super(turn.term, 0, 0, turn.deadlineNanos(turn.remainingMs));
        this.tick = Instant.ofEpochSecond(turn.tick);
        this.attempt = turn.attempt;
    }

    /** The time for which the run was scheduled. It is the same in a takeover, so it can be an idempotency key. */
    public Instant tick() {
        return tick;
    }

    /** Is 1, or 2 or 3 in a takeover. */
    public int attempt() {
        return attempt;
    }
}
