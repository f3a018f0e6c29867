package dev.leaderlease;

import static java.lang.System.Logger.Level.ERROR;
import static java.lang.System.Logger.Level.WARNING;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNull;

import java.net.URI;
import java.net.URLEncoder;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.zip.CRC32;

/**
 * Runs work as the leader, under a lock or a semaphore, for each shard, or on a schedule.
 *
 * <p>It speaks only to the LeaderLease sidecar, and logs to the {@link System.Logger} {@code dev.leaderlease}. One
 * instance serves a whole application. It installs no shutdown hook: call {@link #close} to shut down.
 *
 * <p>The work is interrupted before another holder can begin. Its lease is released after it has returned, so it must
 * wait for the threads that it starts. A refusal by the sidecar, as for a wrong name, is a {@link SidecarException}.
 */
public final class LeaderLease implements AutoCloseable {
    /** How long {@link #close} waits after the longest grace of a job. Work that calls System.exit never returns. */
    private static final Duration CLOSE_TIMEOUT = Duration.ofSeconds(10);

    private static final Duration NO_LIMIT = ChronoUnit.CENTURIES.getDuration();

    private static final String CLOSED = "this LeaderLease is closed";

    private final Sidecar sidecar;
    private final Set<Thread> calls = new HashSet<>();
    private final Map<Thread, Lock> locks = new HashMap<>();
    private Duration longestGrace = Job.DEFAULT_GRACE;
    private boolean isClosed;

    /** Work that can take a term, a shard or a run. */
    @FunctionalInterface
    public interface Work<L extends Lease> {
        /** Does the work, and ends soon after an interrupt. */
        void run(L lease) throws Exception;
    }

    /** Work under a lock or a slot. */
    @FunctionalInterface
    public interface LockedWork<E extends Exception> {
        /** Does the work, and ends soon after an interrupt. */
        void run(Lease lease) throws E, InterruptedException;
    }

    /** The same with a result. */
    @FunctionalInterface
    public interface LockedCall<T, E extends Exception> {
        /** Does the work, and ends soon after an interrupt. */
        T run(Lease lease) throws E, InterruptedException;
    }

    /** Uses the sidecar at {@code LEADERLEASE_URL}, or else at http://127.0.0.1:4040. Nothing is sent yet. */
    public LeaderLease() {
        var address = System.getenv().getOrDefault("LEADERLEASE_URL", "");
        this.sidecar = new Sidecar("LEADERLEASE_URL", address.isEmpty() ? "http://127.0.0.1:4040" : address);
    }

    /** Uses the sidecar at this address. */
    public LeaderLease(URI address) {
        this.sidecar = new Sidecar("address", address.toString());
    }

    /**
     * Runs the work in a new thread in each term in which this pod leads. An exception is logged, and ends only that
     * term.
     *
     * @return the call, which runs in the background until it is cancelled, this instance is closed, or the work
     *     returns without an interrupt
     */
    public Future<Void> whileLeader(Work<Lease> work) {
        return whileLeader("", work);
    }

    /** Like {@link #whileLeader(Work)}, for a lease other than the sidecar's first. */
    public Future<Void> whileLeader(String lease, Work<Lease> work) {
        var title = lease.isEmpty() ? "leader" : lease;
        return start(title, new Follower(sidecar, Map.of("lease", lease), title, requireNonNull(work)));
    }

    /**
     * Runs the work in a new thread for each shard of the set that this pod owns, and again in each new term. The call
     * ends like that of {@link #whileLeader(Work)}: if one work returns without an interrupt, all are interrupted.
     */
    public Future<Void> eachShard(String name, Work<Lease> work) {
        return start(name, new Follower(sidecar, Map.of("shards", name), name, requireNonNull(work)));
    }

    /** Returns the shard of a key among {@code count} shards. It is the same in all languages. */
    public static int shardOf(String key, int count) {
        if (count < 1) {
            throw new IllegalArgumentException("count: invalid value " + count + ": must be at least 1");
        }
        var hash = new CRC32();
        hash.update(key.getBytes(UTF_8));
        return (int) ((hash.getValue() * count) >> 32);
    }

    /**
     * Returns the leader's identity, if one is known. It names this pod only while that leads. The result can be out of
     * date, so use it only for routing.
     */
    public Optional<String> leader() throws InterruptedException {
        return leader("");
    }

    /** Like {@link #leader()}, for a lease other than the sidecar's first. */
    public Optional<String> leader(String lease) throws InterruptedException {
        var path = lease.isEmpty() ? "/" : "/?lease=" + URLEncoder.encode(lease, UTF_8);
        return Optional.of(sidecar.get(path).name).filter(name -> !name.isEmpty());
    }

    /**
     * Waits for a key such as "jobs/report-42", runs the work in this thread, and releases the key. Locks are not
     * reentrant.
     *
     * @throws LeaseLostException if the lock has ended before the work. The interrupt for that is cleared.
     */
    public <E extends Exception> void withLock(String name, LockedWork<E> work) throws E, InterruptedException {
        withLock(name, NO_LIMIT, work);
    }

    /**
     * Like {@link #withLock(String, LockedWork)}, with a limit for the wait. Zero tries once.
     *
     * @throws LockedException if somebody else still holds the key after that time
     */
    public <E extends Exception> void withLock(String name, Duration wait, LockedWork<E> work)
            throws E, InterruptedException {
        callWithLock(name, wait, withoutResult(work));
    }

    /** Like {@link #withLock(String, Duration, LockedWork)}, and returns the work's result. */
    public <T, E extends Exception> T callWithLock(String name, Duration wait, LockedCall<T, E> work)
            throws E, InterruptedException {
        return withGrant(name, Map.of("name", name), wait, work);
    }

    /** Like a lock, but lets up to {@code limit} callers work at a time. The name is a set of keys, or one key. */
    public <E extends Exception> void withSlot(String name, int limit, LockedWork<E> work)
            throws E, InterruptedException {
        withSlot(name, limit, NO_LIMIT, work);
    }

    /** Like {@link #withSlot(String, int, LockedWork)}, with a limit for the wait. */
    public <E extends Exception> void withSlot(String name, int limit, Duration wait, LockedWork<E> work)
            throws E, InterruptedException {
        callWithSlot(name, limit, wait, withoutResult(work));
    }

    /** Like {@link #withSlot(String, int, Duration, LockedWork)}, and returns the work's result. */
    public <T, E extends Exception> T callWithSlot(String name, int limit, Duration wait, LockedCall<T, E> work)
            throws E, InterruptedException {
        return withGrant(name, Map.of("name", name, "limit", limit), wait, work);
    }

    /**
     * Runs the work at each tick of a job, in one of the processes that have it. An exception of the work is logged,
     * and is the result of its tick. If the work was interrupted, or fails during a shutdown, another process takes the
     * tick over.
     *
     * @return the call, which runs in the background until it is cancelled or this instance is closed
     */
    public synchronized Future<Void> every(Job job, Work<Run> work) {
        longestGrace = job.grace.compareTo(longestGrace) > 0 ? job.grace : longestGrace;
        return start(job.name, new Scheduler(sidecar, job, requireNonNull(work), this::isClosed));
    }

    /**
     * Interrupts all work, waits for it, and releases its leases. A job is interrupted after its grace. The wait ends
     * after 30 s, or 10 s after a longer grace.
     */
    @Override
    public synchronized void close() {
        if (!isClosed) {
            isClosed = true;
            // A second interrupt would hit the work while it cleans up.
            calls.stream().filter(thread -> !locks.containsKey(thread)).forEach(Thread::interrupt);
            locks.values().forEach(lock -> lock.cancel(CLOSED));
        }
        long until = System.nanoTime() + longestGrace.plus(CLOSE_TIMEOUT).toNanos();
        try {
            while (!calls.isEmpty() && until - System.nanoTime() > 0) {
                TimeUnit.NANOSECONDS.timedWait(this, until - System.nanoTime());
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
        if (!calls.isEmpty()) {
            Sidecar.LOG.log(WARNING, "closing although some work has not returned; its leases are not released");
        }
    }

    private static <E extends Exception> LockedCall<Void, E> withoutResult(LockedWork<E> work) {
        requireNonNull(work);
        return lease -> {
            work.run(lease);
            return null;
        };
    }

    private <T, E extends Exception> T withGrant(
            String name, Map<String, Object> wanted, Duration wait, LockedCall<T, E> work)
            throws E, InterruptedException {
        requireNonNull(work);
        if (Lease.CURRENT.get() != null) { // The enclosing call decides when a shutdown ends this work.
            try (var lock = Lock.acquire(sidecar, name, wanted, wait)) {
                return lock.run(work);
            }
        }
        enter(Thread.currentThread());
        try (var lock = Lock.acquire(sidecar, name, wanted, wait)) {
            track(lock);
            return lock.run(work);
        } finally {
            leave();
        }
    }

    /** Starts a thread that keeps the JVM alive. An interrupt is its signal to shut down. */
    private synchronized Future<Void> start(String name, Callable<Void> call) {
        var task = new FutureTask<>(call) {
            @Override
            public boolean cancel(boolean mayInterruptIfRunning) {
                return super.cancel(true); // Otherwise the call would go on.
            }

            @Override
            protected void setException(Throwable error) {
                Sidecar.LOG.log(ERROR, name + ": the call has ended", error); // Its Future may never be read.
                super.setException(error);
            }
        };
        var thread = Threads.unstarted(name, () -> {
            try {
                task.run();
            } finally {
                leave();
            }
        });
        enter(thread);
        thread.start();
        return task;
    }

    private synchronized void enter(Thread thread) {
        if (isClosed) {
            throw new IllegalStateException(CLOSED);
        }
        calls.add(thread);
    }

    private synchronized boolean isClosed() {
        return isClosed;
    }

    private synchronized void track(Lock lock) {
        locks.put(Thread.currentThread(), lock);
        if (isClosed) {
            lock.cancel(CLOSED);
        }
    }

    private synchronized void leave() {
        calls.remove(Thread.currentThread());
        locks.remove(Thread.currentThread());
        notifyAll();
    }
}
