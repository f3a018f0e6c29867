package dev.leaderlease;

import java.time.Duration;
import java.util.concurrent.Future;

/** One term of a lease, lock, slot or shard. Any thread may use it. */
public sealed class Lease permits Run {
    /** The time between an interrupt and the sidecar's deadline, in which the interrupt can take effect. */
    private static final Duration MARGIN = Duration.ofMillis(100);

    static final String EXPIRED = "the sidecar has not extended it in time";

    /** The lease under whose work the current thread runs. */
    static final ThreadLocal<Lease> CURRENT = new ThreadLocal<>();

    private final Lease enclosing = CURRENT.get();
    private final long term;
    private final int part;
    private final int shardCount;
    private long deadlineNanos;
    private Future<?> timer;
    private Thread worker;
    private String whyCancelled;
    private boolean hasEnded;

    Lease(long term, int part, int shardCount, long deadlineNanos) {
        this.term = term;
        this.part = part;
        this.shardCount = shardCount;
        this.deadlineNanos = deadlineNanos - MARGIN.toNanos();
    }

    /** Rises with each holder. Send it with each write, so that the receiver can reject former holders. */
    public long term() {
        return term;
    }

    /** The shard, in {@link LeaderLease#eachShard}. */
    public int shard() {
        return part;
    }

    /** The number of shards, in {@link LeaderLease#eachShard}. */
    public int shardCount() {
        return shardCount;
    }

    /** The slot of a semaphore. It counts from 0, and each slot has its own terms. */
    public int slot() {
        return part;
    }

    /**
     * Confirms that an action that takes {@code need} ends within the lease. It reads the clock, so it is right even if
     * the process was paused a moment ago.
     *
     * @throws LeaseLostException if the work must stop
     */
    public void check(Duration need) {
        var why = whyEnded(need);
        if (why != null) {
            throw new LeaseLostException(why, null);
        }
    }

    /** Returns for how long no other holder can begin. After an interrupt, this is the time for cleaning up. */
    public synchronized Duration remaining() {
        return Duration.ofNanos(hasEnded ? 0 : Math.max(0, deadlineNanos - System.nanoTime()));
    }

    /** Returns why the work must stop, or null. */
    synchronized String whyEnded(Duration need) {
        var left = remaining();
        if (enclosing != null && enclosing.whyEnded(Duration.ZERO) != null) {
            cancel(enclosing.whyCancelled());
        } else if (left.isZero()) {
            cancel(EXPIRED);
        } else if (left.compareTo(need) <= 0) {
            cancel("an action needs %d ms, and only %d ms are left".formatted(need.toMillis(), left.toMillis()));
        }
        return whyCancelled;
    }

    synchronized String whyCancelled() {
        return whyCancelled;
    }

    synchronized void extend(long sidecarDeadlineNanos) {
        deadlineNanos += Math.max(0, sidecarDeadlineNanos - MARGIN.toNanos() - deadlineNanos);
        if (worker != null) {
            timer.cancel(false);
            watchDeadline();
        }
    }

    synchronized void cancel(String why) {
        if (whyCancelled == null) {
            whyCancelled = why;
            if (worker != null && worker != Thread.currentThread()) { // A failed check throws instead.
                worker.interrupt();
            }
        }
    }

    /** Calls the work in this thread, unless the lease has ended already. The lease's interrupt does not outlast it. */
    <T, E extends Exception> T run(LeaderLease.LockedCall<T, E> work) throws E, InterruptedException {
        synchronized (this) {
            check(Duration.ZERO);
            worker = Thread.currentThread();
            watchDeadline();
        }
        try {
            CURRENT.set(this);
            return work.run(this);
        } finally {
            CURRENT.set(enclosing);
            synchronized (this) {
                worker = null;
                timer.cancel(false);
                if (whyCancelled != null) {
                    Thread.interrupted();
                }
            }
        }
    }

    /** Repeats the interrupt of the enclosing lease, because the work under this one may have taken it. */
    void passOnInterrupt() {
        if (enclosing != null && enclosing.whyCancelled() != null) {
            Thread.currentThread().interrupt();
        }
    }

    private void watchDeadline() {
        timer = Threads.after(remaining(), () -> whyEnded(Duration.ZERO));
    }

    synchronized void end() {
        hasEnded = true;
        cancel("its work has returned");
    }
}
