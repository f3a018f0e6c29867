package dev.leaderlease;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.time.Duration;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadFactory;

/**
 * The library's threads. None is virtual or in the common pool, because busy work could keep those from a refresh or
 * from an interrupt.
 */
final class Threads {
    private static final Duration IDLE_TIMEOUT = Duration.ofSeconds(60);
    private static final ThreadFactory DAEMONS =
            Thread.ofPlatform().name("leaderlease-", 1).daemon().factory();
    private static final ScheduledThreadPoolExecutor TIMERS = new ScheduledThreadPoolExecutor(1, DAEMONS);

    /** Has at most a few threads for each call and lease. */
    static final ExecutorService POOL = Executors.newCachedThreadPool(DAEMONS);

    static {
        TIMERS.setRemoveOnCancelPolicy(true);
        TIMERS.setKeepAliveTime(IDLE_TIMEOUT.toNanos(), NANOSECONDS);
        TIMERS.allowCoreThreadTimeOut(true);
    }

    private Threads() {}

    /** Runs an action later, in the pool: an interrupt can block while it closes a channel. */
    static Future<?> after(Duration delay, Runnable action) {
        return TIMERS.schedule(() -> POOL.execute(action), NANOSECONDS.convert(delay), NANOSECONDS);
    }

    static Thread unstarted(String name, Runnable action) {
        return Thread.ofPlatform().name("leaderlease " + name).daemon(false).unstarted(action);
    }
}
