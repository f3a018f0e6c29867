// The driver of the conformance suite for Java. See ../../README.md.
import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import dev.leaderlease.Job;
import dev.leaderlease.LeaderLease;
import dev.leaderlease.Lease;
import dev.leaderlease.LeaseLostException;
import dev.leaderlease.LockedException;
import dev.leaderlease.Run;
import dev.leaderlease.SidecarException;
import java.util.logging.Handler;
import java.util.logging.Level;
import java.util.logging.LogRecord;
import java.util.logging.Logger;

record Scenario(
        String use,
        String name,
        int limit,
        Long waitMs,
        String schedule,
        String timezone,
        long timeoutMs,
        Long graceMs,
        boolean atMostOnce,
        List<String> keys,
        int count,
        String gate,
        String inner,
        boolean ignores,
        boolean fails,
        Long needMs) {}

static final long POLL_MS = 20;
static final Gson JSON = new GsonBuilder()
        .setFieldNamingPolicy(FieldNamingPolicy.LOWER_CASE_WITH_UNDERSCORES)
        .create();

Scenario scenario;
LeaderLease client;

static double nowMs() {
    return ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now()) / 1000.0;
}

static void emit(String event, Map<String, Object> content) {
    var line = new HashMap<>(content);
    line.put("event", event);
    line.put("at_ms", nowMs());
    IO.print(JSON.toJson(line) + "\n");
}

Void work(Lease lease) throws IOException, InterruptedException {
    Map<String, Object> which = Map.of("term", lease.term(), "shard", lease.shard());
    var start = new HashMap<>(which);
    start.putAll(Map.of("count", lease.shardCount(), "slot", lease.slot()));
    if (lease instanceof Run run) {
        start.putAll(Map.of("tick", run.tick().getEpochSecond(), "attempt", run.attempt()));
    }
    emit("start", start);
    try {
        if (scenario.needMs() != null) {
            checkUntilItFails(lease);
            return null;
        }
        if (scenario.inner() != null) {
            try {
                client.withLock(scenario.inner(), this::await);
            } catch (LeaseLostException _) {
                // The outer lease must end the work.
            }
        }
        return await(lease);
    } finally {
        emit("end", which);
    }
}

Void await(Lease lease) throws IOException {
    while (!Files.exists(Path.of(scenario.gate()))) {
        try {
            Thread.sleep(POLL_MS);
        } catch (InterruptedException _) {
            long leftMs = lease.remaining().toMillis();
            emit("cancelled", Map.of("term", lease.term(), "shard", lease.shard(), "left_ms", leftMs));
            if (!scenario.ignores()) {
                return null;
            }
        }
    }
    if (scenario.fails()) {
        throw new IOException("the scenario's failure");
    }
    return null;
}

void checkUntilItFails(Lease lease) {
    double passedAtMs = 0;
    try {
        for (double atMs = nowMs(); ; atMs = nowMs()) {
            lease.check(Duration.ofMillis(scenario.needMs()));
            passedAtMs = atMs;
        }
    } catch (LeaseLostException _) {
        emit("checked", Map.of("passed_at_ms", passedAtMs));
    }
}

Object call() throws Exception {
    var name = scenario.name();
    var wait = scenario.waitMs() == null ? ChronoUnit.FOREVER.getDuration() : Duration.ofMillis(scenario.waitMs());
    return switch (scenario.use()) {
        case "leader" -> client.whileLeader(name, this::work).get();
        case "shards" -> client.eachShard(name, this::work).get();
        case "lock" -> client.callWithLock(name, wait, this::work);
        case "slot" -> client.callWithSlot(name, scenario.limit(), wait, this::work);
        case "job" -> client.every(job(), this::work).get();
        case "who" -> client.leader(name).orElse("");
        default ->
            scenario.keys().stream()
                    .map(key -> LeaderLease.shardOf(key, scenario.count()))
                    .toList();
    };
}

Job job() {
    var job = Job.of(scenario.schedule(), scenario.name()).timeout(Duration.ofMillis(scenario.timeoutMs()));
    job = scenario.timezone() == null ? job : job.timezone(ZoneId.of(scenario.timezone()));
    job = scenario.graceMs() == null ? job : job.grace(Duration.ofMillis(scenario.graceMs()));
    return scenario.atMostOnce() ? job.atMostOnce() : job;
}

static String kind(Throwable error) {
    return switch (error) {
        case LeaseLostException _ -> "lost";
        case LockedException _ -> "locked";
        case SidecarException _, IllegalArgumentException _ -> "refused";
        case IOException _ -> "failed";
        case InterruptedException _ -> "cancelled";
        default -> "other";
    };
}

static final class LogEvents extends Handler {
    @Override
    public void publish(LogRecord record) {
        var level = Map.of(Level.INFO, "info", Level.WARNING, "warn").getOrDefault(record.getLevel(), "error");
        emit("log", Map.of("level", level, "text", record.getMessage() + " " + record.getThrown()));
    }

    @Override
    public void flush() {}

    @Override
    public void close() {}
}

void main(String[] arguments) {
    scenario = JSON.fromJson(arguments[0], Scenario.class);
    var logger = Logger.getLogger("");
    logger.removeHandler(logger.getHandlers()[0]);
    logger.addHandler(new LogEvents());
    var returned = new CompletableFuture<Void>();
    try {
        client = new LeaderLease();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            client.close();
            returned.join();
            Runtime.getRuntime().halt(0); // After SIGTERM, the exit code would be 143.
        }));
        var value = call();
        emit("returned", value == null ? Map.of() : Map.of("value", value));
    } catch (Exception thrown) {
        var error = thrown instanceof ExecutionException ? thrown.getCause() : thrown;
        emit("returned", Map.of("error", kind(error), "text", String.valueOf(error.getMessage())));
    } finally {
        returned.complete(null);
    }
}
