package dev.leaderlease;

import static java.lang.System.Logger.Level.DEBUG;
import static java.lang.System.Logger.Level.ERROR;
import static java.lang.System.Logger.Level.INFO;
import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;

/** Runs the work of one call in the terms of a lease, or of a set of shards. A single lease is shard 0. */
final class Follower implements Callable<Void> {
    /** Keeps the pause after a failure well below the duration of a lease. */
    private static final Duration LONGEST_PAUSE = Duration.ofSeconds(1);

    private static final int RELEASES_AT_A_TIME = 16;
    private static final String STEP_DOWN = "the sidecar has stepped down, or has lost it";
    private static final String SHUTDOWN = "its call is shutting down";

    private final Sidecar sidecar;
    private final Map<String, Object> body;
    private final String title;
    private final LeaderLease.Work<Lease> work;
    private final String caller = UUID.randomUUID().toString();
    private final Semaphore connections = new Semaphore(RELEASES_AT_A_TIME);
    private final CompletableFuture<Void> idle = new CompletableFuture<>();

    /** The latest term that was listed for each shard. */
    private final Map<Integer, Long> seen = new HashMap<>();

    private final Map<Integer, Lease> working = new HashMap<>();
    private final Set<String> releasing = new HashSet<>();
    private boolean isStopping;
    private Throwable failure;

    Follower(Sidecar sidecar, Map<String, Object> wanted, String title, LeaderLease.Work<Lease> work) {
        this.sidecar = sidecar;
        this.body = new HashMap<>(wanted);
        this.title = title;
        this.work = work;
        body.put("caller", caller);
    }

    @Override
    public Void call() throws Exception {
        var asking = Threads.POOL.submit(this::ask); // Work that is slow to stop still needs its deadlines.
        try {
            idle.get();
        } catch (InterruptedException _) {
            finish(null);
            idle.join();
        }
        asking.cancel(true);
        return switch (failure) {
            case null -> null;
            case Exception exception -> throw exception;
            default -> throw (Error) failure;
        };
    }

    /** Sends one request after the other. The sidecar holds each until the terms change, or need new deadlines. */
    private void ask() {
        var retries = new Retries(title);
        var explained = new HashSet<String>();
        long waitMs = 0;
        try {
            while (true) {
                try {
                    body.put("wait_ms", waitMs);
                    var listed = sidecar.post("/v1/terms", body, Sidecar.ANSWER_TIMEOUT.plusMillis(waitMs));
                    boolean isWanted = apply(listed);
                    retries.succeeded();
                    waitMs = listed.waitMs;
                    if (listed.reason.isEmpty()) {
                        explained.clear();
                    } else if (isWanted && explained.add(listed.cause)) {
                        Sidecar.LOG.log(INFO, listed.lease + ": standing by: " + listed.reason);
                    }
                } catch (SidecarException error) {
                    if (error.isFinal()) {
                        throw error;
                    }
                    retries.failed(error, LONGEST_PAUSE);
                    waitMs = 0;
                }
            }
        } catch (InterruptedException | RuntimeException | Error error) {
            finish(error); // An interrupt comes only after the call has finished.
        }
    }

    /** Returns whether the call still wants terms. */
    private synchronized boolean apply(Answer listed) {
        var extended = new HashSet<Integer>();
        for (var one : listed.terms) {
            // Work begins only when its term is first listed. Later, a release of that term may still be on its way.
            boolean isNew = !Long.valueOf(one.term()).equals(seen.put(one.shard(), one.term()));
            var lease = working.get(one.shard());
            if (lease != null && lease.term() == one.term()) {
                if (one.remainingMs() > 0) {
                    lease.extend(listed.deadlineNanos(one.remainingMs()));
                    extended.add(one.shard());
                }
            } else if (lease == null && isNew && one.remainingMs() > 0 && !isStopping) {
                var begun = new Lease(one.term(), one.shard(), listed.count, listed.deadlineNanos(one.remainingMs()));
                Threads.unstarted(title(listed.lease, begun), () -> run(listed.lease, begun))
                        .start();
                working.put(one.shard(), begun);
                extended.add(one.shard());
            } else {
                if (lease != null && isNew) {
                    var earlier = title(listed.lease, lease);
                    Sidecar.LOG.log(WARNING, earlier + ": passing on a later term, because this work has not returned");
                }
                release(listed.lease, one.shard(), one.term());
            }
        }
        working.forEach((shard, lease) -> {
            if (!extended.contains(shard)) {
                lease.cancel(STEP_DOWN);
            }
        });
        return !isStopping;
    }

    private void run(String name, Lease lease) {
        Throwable error = null;
        try {
            lease.run(_ -> {
                work.run(lease);
                return null;
            });
        } catch (Exception | Error thrown) {
            error = thrown;
        }
        var why = lease.whyEnded(Duration.ZERO);
        lease.end();
        boolean isOwn =
                error != null && !(error instanceof InterruptedException || error instanceof LeaseLostException);
        if (why == null && error == null) {
            Sidecar.LOG.log(WARNING, title(name, lease) + ": the work has returned, so its call competes no more");
        } else if (why == null || isOwn) {
            // The call goes on. Nobody may read its Future, and one outage would then retire all replicas in turn.
            Sidecar.LOG.log(ERROR, title(name, lease) + ": the work has failed", error);
        } else if (!why.equals(STEP_DOWN) && !why.equals(SHUTDOWN)) {
            Sidecar.LOG.log(WARNING, title(name, lease) + ": the work had to stop: " + why);
        }
        synchronized (this) {
            working.remove(lease.shard());
            release(name, lease.shard(), lease.term());
            if (why == null && error == null) {
                finish(null);
            }
        }
    }

    /** Reports that no work runs in a term. If that fails, the sidecar lists the term again. */
    private synchronized void release(String name, int shard, long term) {
        var path = "/v1/leases/" + name + "/release?shard=" + shard + "&term=" + term + "&caller=" + caller;
        if (releasing.add(path)) {
            Threads.POOL.execute(() -> sendRelease(path));
        }
    }

    private void sendRelease(String path) {
        try {
            if (connections.tryAcquire(Sidecar.ANSWER_TIMEOUT.toNanos(), NANOSECONDS)) {
                try {
                    sidecar.post(path, Map.of(), Sidecar.ANSWER_TIMEOUT);
                } finally {
                    connections.release();
                }
            }
        } catch (SidecarException | InterruptedException error) {
            Sidecar.LOG.log(DEBUG, title + ": a release has failed", error);
        } finally {
            synchronized (this) {
                releasing.remove(path);
                checkIdle();
            }
        }
    }

    private synchronized void finish(Throwable error) {
        if (!isStopping) {
            isStopping = true;
            failure = error;
            working.values().forEach(lease -> lease.cancel(SHUTDOWN));
            checkIdle();
        }
    }

    private void checkIdle() {
        if (isStopping && working.isEmpty() && releasing.isEmpty()) {
            idle.complete(null);
        }
    }

    private static String title(String name, Lease lease) {
        return (lease.shardCount() > 0 ? name + "/" + lease.shard() : name) + ", term " + lease.term();
    }
}
