package dev.leaderlease;

import static java.lang.System.Logger.Level.WARNING;

import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;

/** Pauses between the attempts of one call, and logs each obstacle once. */
final class Retries {
    static final Duration LONGEST_PAUSE = Duration.ofSeconds(5);
    private static final long FIRST_PAUSE_MS = 100;

    private final String name;
    private long pauseMs;
    private int status;

    Retries(String name) {
        this.name = name;
    }

    void failed(SidecarException error, Duration longest) throws InterruptedException {
        if (pauseMs == 0 || status != error.status()) {
            Sidecar.LOG.log(WARNING, name + ": trying again: " + error.getMessage());
        }
        status = error.status();
        pauseMs = Math.clamp(Math.min(2 * pauseMs, longest.toMillis()), FIRST_PAUSE_MS, LONGEST_PAUSE.toMillis());
        Thread.sleep(ThreadLocalRandom.current().nextLong(pauseMs / 2, pauseMs));
    }

    void succeeded() {
        pauseMs = 0;
    }
}
