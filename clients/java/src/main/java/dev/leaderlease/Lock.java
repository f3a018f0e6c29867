package dev.leaderlease;

import static java.lang.System.Logger.Level.INFO;
import static java.lang.System.Logger.Level.WARNING;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.Future;

/** A lock, a slot or the run of a job. It is refreshed also after an interrupt, because the work may still write. */
final class Lock implements AutoCloseable {
    /** The sidecar's limit for one request. */
    private static final long WAIT_MAX_MS = 60_000;

    /** How much longer than its wait a request for a lock can take. */
    private static final Duration QUORUM_TIMEOUT = Duration.ofSeconds(15);

    /** After this time, a wait is logged. */
    private static final Duration QUIET_WAIT = Duration.ofSeconds(5);

    private static final int REFRESHES_PER_LEASE = 4;
    private static final long SHORTEST_REFRESH_MS = 50;

    private final Sidecar sidecar;
    private final String name;
    private final String path;
    private final Lease lease;
    private Future<?> timer;
    private boolean isRefreshed = true;

    Lock(Sidecar sidecar, String name, String id, Lease lease) {
        this.sidecar = sidecar;
        this.name = name;
        this.path = "/v1/locks/" + id;
        this.lease = lease;
        planRefresh();
    }

    static Lock acquire(Sidecar sidecar, String name, Map<String, Object> wanted, Duration wait)
            throws InterruptedException {
        var timer = Threads.after(
                QUIET_WAIT, () -> Sidecar.LOG.log(INFO, name + ": still waiting; locks are not reentrant"));
        try {
            return ask(sidecar, name, wanted, wait);
        } finally {
            timer.cancel(false);
        }
    }

    private static Lock ask(Sidecar sidecar, String name, Map<String, Object> wanted, Duration wait)
            throws InterruptedException {
        var retries = new Retries(name);
        var body = new HashMap<>(wanted);
        long began = System.nanoTime();
        while (true) {
            var left = wait.minusNanos(System.nanoTime() - began);
            long partMs = left.toSeconds() >= WAIT_MAX_MS / 1000
                    ? WAIT_MAX_MS
                    : Math.max(0, Math.ceilDiv(left.toNanos(), 1_000_000));
            body.put("wait", partMs + "ms");
            try {
                var grant = sidecar.post("/v1/locks", body, QUORUM_TIMEOUT.plusMillis(partMs));
                var lease = new Lease(grant.term, grant.slot, 0, grant.deadlineNanos(grant.remainingMs));
                return new Lock(sidecar, name, grant.id, lease);
            } catch (SidecarException error) {
                if (error.isFinal()
                        || !wait.minusNanos(System.nanoTime() - began).isPositive()) {
                    throw error;
                }
                if (!(error instanceof LockedException)) { // Otherwise the sidecar has waited already.
                    retries.failed(error, Duration.ofMillis(partMs));
                }
            }
        }
    }

    <T, E extends Exception> T run(LeaderLease.LockedCall<T, E> work) throws E, InterruptedException {
        T result;
        try {
            result = lease.run(work);
        } catch (Exception error) {
            var why = lease.whyEnded(Duration.ZERO);
            if (why != null && !(error instanceof LeaseLostException)) {
                throw new LeaseLostException(why, error);
            }
            throw error;
        }
        lease.check(Duration.ZERO);
        return result;
    }

    private synchronized void planRefresh() {
        long leftMs = lease.remaining().toMillis();
        if (isRefreshed && leftMs > 0) {
            var delay = Duration.ofMillis(Math.max(leftMs / REFRESHES_PER_LEASE, SHORTEST_REFRESH_MS));
            timer = Threads.after(delay, this::refresh);
        }
    }

    private void refresh() {
        try {
            var answer = sidecar.postAnyway(path + "/refresh", Map.of(), Sidecar.ANSWER_TIMEOUT);
            lease.extend(answer.deadlineNanos(answer.remainingMs));
        } catch (SidecarException error) {
            if (error.isFinal()) {
                lease.cancel(error.getMessage());
                return;
            }
        }
        planRefresh();
    }

    void cancel(String why) {
        lease.cancel(why);
    }

    synchronized void stopRefreshing() {
        isRefreshed = false;
        if (timer != null) {
            timer.cancel(false);
        }
    }

    @Override
    public void close() {
        stopRefreshing();
        lease.end();
        lease.passOnInterrupt();
        try {
            sidecar.postAnyway(path + "/release", Map.of(), Sidecar.ANSWER_TIMEOUT);
        } catch (SidecarException error) {
            if (!error.isFinal()) {
                Sidecar.LOG.log(WARNING, name + ": the lock was not released, and will expire: " + error.getMessage());
            }
        }
    }
}
