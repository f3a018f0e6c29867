package dev.leaderlease;

import java.time.Duration;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.HashMap;
import java.util.Map;

/** The name, the schedule and the options of a scheduled job. Each option returns a changed copy. */
public final class Job {
    static final Duration DEFAULT_GRACE = Duration.ofSeconds(20);

    final String name;
    final Map<String, Object> fields;
    final Duration timeout;
    final Duration grace;

    private Job(String name, Map<String, Object> fields, Duration timeout, Duration grace) {
        this.name = name;
        this.fields = Map.copyOf(fields);
        this.timeout = timeout;
        this.grace = grace;
    }

    /**
     * Returns a job without options.
     *
     * @param schedule a cron expression with five fields, or a length such as "5m"
     * @param name a key such as "jobs/report"
     */
    public static Job of(String schedule, String name) {
        return new Job(name, Map.of("name", name, "schedule", schedule), Duration.ZERO, DEFAULT_GRACE);
    }

    /** Sets the zone of a cron expression, such as Europe/Berlin. */
    public Job timezone(ZoneId zone) {
        return with("timezone", zone.equals(ZoneOffset.UTC) ? "UTC" : zone.getId());
    }

    /** Limits how long after its tick a run may start. The default is until the next tick. */
    public Job maxDelay(Duration limit) {
        return with("max_delay", limit.toMillis() + "ms");
    }

    /** Prevents the takeover of a run that has started. */
    public Job atMostOnce() {
        return with("at_most_once", true);
    }

    /** Interrupts a run after this time, and records it as failed. The default, zero, is no limit. */
    public Job timeout(Duration limit) {
        return new Job(name, fields, limit, grace);
    }

    /** Sets how long a run may go on after its call was cancelled or closed. The default is 20 s. */
    public Job grace(Duration limit) {
        return new Job(name, fields, timeout, limit);
    }

    private Job with(String field, Object value) {
        var changed = new HashMap<>(fields);
        changed.put(field, value);
        return new Job(name, changed, timeout, grace);
    }
}
