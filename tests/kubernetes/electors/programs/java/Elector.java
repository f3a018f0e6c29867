import com.google.gson.Gson;
import io.kubernetes.client.extended.leaderelection.LeaderElectionConfig;
import io.kubernetes.client.extended.leaderelection.LeaderElector;
import io.kubernetes.client.extended.leaderelection.resourcelock.LeaseLock;
import io.kubernetes.client.util.Config;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;

/** An elector on the official Java client's LeaderElector. It exits when it stops leading. */
public final class Elector {
    private static final Gson JSON = new Gson();
    private static final Map<String, String> FLAGS =
        new HashMap<>(Map.of("--lease-duration", "15", "--renew-deadline", "10", "--retry-period", "2"));
    private static boolean isLeading;

    public static void main(String[] arguments) throws IOException {
        for (int i = 0; i < arguments.length; i += 2) {
            FLAGS.put(arguments[i], arguments[i + 1]);
        }
        var lease = FLAGS.get("--lease").split("/");
        var lock = new LeaseLock(lease[0], lease[1], FLAGS.get("--identity"), Config.defaultClient());
        var elector = new LeaderElector(new LeaderElectionConfig(
            lock, seconds("--lease-duration"), seconds("--renew-deadline"), seconds("--retry-period")));
        // close() releases, but does not call the hook that stops the work.
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            setLeading(false);
            elector.close();
        }));
        log("campaigning", "");
        elector.run(() -> setLeading(true), () -> setLeading(false), holder -> log("observed", holder));
        System.exit(1);
    }

    private static synchronized void setLeading(boolean leads) {
        if (leads != isLeading) {
            log(leads ? "started" : "stopped", "");
        }
        isLeading = leads;
    }

    private static Duration seconds(String flag) {
        return Duration.ofSeconds(Long.parseLong(FLAGS.get(flag)));
    }

    /** On Linux, nanoTime reads CLOCK_MONOTONIC. */
    private static void log(String event, String detail) {
        long now = System.nanoTime();
        System.out.println(
            JSON.toJson(Map.of("event", event, "identity", FLAGS.get("--identity"), "ns", now, "detail", detail)));
    }
}
