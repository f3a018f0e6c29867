package dev.leaderlease;

import static java.lang.System.Logger.Level.ERROR;
import static java.lang.System.Logger.Level.WARNING;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;
import java.util.function.BooleanSupplier;

/** Runs one scheduled job until its thread is interrupted. The sidecar decides about the ticks. */
final class Scheduler implements Callable<Void> {
    private static final Duration TURN_TIMEOUT = Duration.ofSeconds(60);

    /** For all attempts to record a result. */
    private static final Duration RESULT_TIMEOUT = Duration.ofSeconds(30);

    /** How often a sleeping job looks whether the wall clock was set. */
    private static final long CLOCK_PERIOD_MS = 5000;

    private final Sidecar sidecar;
    private final Job job;
    private final LeaderLease.Work<Run> work;
    private final BooleanSupplier isClosed;
    private volatile boolean isStopping;

    Scheduler(Sidecar sidecar, Job job, LeaderLease.Work<Run> work, BooleanSupplier isClosed) {
        this.isClosed = isClosed;
        this.sidecar = sidecar;
        this.job = job;
        this.work = work;
    }

    @Override
    public Void call() throws ExecutionException {
        var retries = new Retries(job.name);
        var body = new HashMap<>(job.fields);
        long added = System.nanoTime();
        try {
            while (!Thread.interrupted()) {
                try {
                    body.put(
                            "age_ms",
                            Duration.ofNanos(System.nanoTime() - added).toMillis());
                    // An abandoned request can use up the only start.
                    var turn = body.containsKey("at_most_once")
                            ? sidecar.postAnyway("/v1/jobs/next", body, TURN_TIMEOUT)
                            : sidecar.post("/v1/jobs/next", body, TURN_TIMEOUT);
                    retries.succeeded();
                    if (turn.id == null) {
                        sleepByWallClock(turn.sleepMs);
                    } else {
                        supervise(turn);
                    }
                } catch (SidecarException error) {
                    if (error.isFinal() && error.status() != 403) { // The set may yet be declared or resumed.
                        throw error;
                    }
                    retries.failed(error, Retries.LONGEST_PAUSE);
                }
            }
        } catch (InterruptedException _) {
            // The call was cancelled or closed.
        }
        return null;
    }

    /** Waits for a run, which has its own thread so that an interrupt of this one only begins the grace. */
    private void supervise(Answer turn) throws InterruptedException, ExecutionException {
        var run = new Run(turn);
        var ended = CompletableFuture.runAsync(
                () -> attempt(turn, run),
                action -> Threads.unstarted(job.name, action).start());
        try {
            ended.get();
        } catch (InterruptedException interrupt) {
            isStopping = true;
            var timer =
                    Threads.after(job.grace, () -> run.cancel("its call is shutting down, and the grace has passed"));
            ended.join();
            timer.cancel(false);
            throw interrupt;
        }
    }

    private void attempt(Answer turn, Run run) {
        try (var lock = new Lock(sidecar, job.name, turn.id, run)) {
            var attempt = new Attempt(turn, run, lock);
            var timer = job.timeout.isPositive() ? Threads.after(job.timeout, attempt::timeOut) : null;
            try {
                run.run(_ -> {
                    work.run(run);
                    return null;
                });
                attempt.end(null);
            } catch (Exception | Error error) {
                if (isStopping || isClosed.getAsBoolean()) {
                    run.cancel("it has failed during a shutdown, which may be the cause: " + error);
                }
                attempt.end(error);
            }
            if (timer != null) {
                timer.cancel(false);
            }
        }
    }

    /** Records the result of a run once: when its work ends, or else at its timeout. */
    private final class Attempt {
        private final Answer turn;
        private final Run run;
        private final Lock lock;
        private boolean hasEnded;

        Attempt(Answer turn, Run run, Lock lock) {
            this.turn = turn;
            this.run = run;
            this.lock = lock;
        }

        synchronized void timeOut() {
            var why = run.whyCancelled();
            var late = new TimeoutException("its timeout of " + job.timeout.toMillis() + " ms has passed");
            run.cancel(late.getMessage());
            report(why, late);
            lock.stopRefreshing(); // Otherwise work that hangs would keep the next ticks from all replicas.
        }

        synchronized void end(Throwable failure) {
            report(run.whyCancelled(), failure); // Work that returns after an interrupt may have returned early.
        }

        private void report(String whyInterrupted, Throwable failure) {
            if (hasEnded) {
                return;
            }
            hasEnded = true;
            var title = job.name + ": the run of " + run.tick();
            if (whyInterrupted != null) {
                Sidecar.LOG.log(WARNING, title + " was interrupted: " + whyInterrupted);
                return;
            }
            if (failure != null) {
                Sidecar.LOG.log(ERROR, title + " has failed", failure);
            }
            Thread.interrupted(); // The work may have left one, which would end the attempts.
            try {
                record(turn, failure == null ? "succeeded" : "failed");
            } catch (SidecarException | InterruptedException error) {
                Sidecar.LOG.log(WARNING, title + ": the result was not recorded: " + error.getMessage());
            }
        }
    }

    private void record(Answer turn, String result) throws InterruptedException {
        Map<String, Object> body = Map.of("name", job.name, "tick", turn.tick, "id", turn.id, "result", result);
        var retries = new Retries(job.name);
        long until = System.nanoTime() + RESULT_TIMEOUT.toNanos();
        while (true) {
            try {
                sidecar.post("/v1/jobs/finish", body, Duration.ofNanos(until - System.nanoTime()));
                return;
            } catch (SidecarException error) {
                if (error.isFinal() || until - System.nanoTime() <= 0) {
                    throw error;
                }
                retries.failed(error, Duration.ofNanos(until - System.nanoTime()));
            }
        }
    }

    /** Ends early if the wall clock is set, because ticks are times of that clock. */
    private static void sleepByWallClock(long lengthMs) throws InterruptedException {
        long began = System.currentTimeMillis();
        for (long passedMs = 0; passedMs >= 0 && passedMs < lengthMs; passedMs = System.currentTimeMillis() - began) {
            Thread.sleep(Math.min(lengthMs - passedMs, CLOCK_PERIOD_MS));
        }
    }
}
