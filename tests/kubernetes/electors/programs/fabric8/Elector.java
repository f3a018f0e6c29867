import io.fabric8.kubernetes.client.KubernetesClientBuilder;
import io.fabric8.kubernetes.client.extended.leaderelection.LeaderCallbacks;
import io.fabric8.kubernetes.client.extended.leaderelection.LeaderElectionConfigBuilder;
import io.fabric8.kubernetes.client.extended.leaderelection.resourcelock.LeaseLock;
import io.fabric8.kubernetes.client.utils.KubernetesSerialization;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CountDownLatch;

/** An elector on fabric8's LeaderElector. It exits when it stops leading, as the Java Operator SDK does. */
public final class Elector {
    private static final KubernetesSerialization JSON = new KubernetesSerialization();
    private static final Map<String, String> FLAGS =
        new HashMap<>(Map.of("--lease-duration", "15", "--renew-deadline", "10", "--retry-period", "2"));

    public static void main(String[] arguments) throws InterruptedException {
        for (int i = 0; i < arguments.length; i += 2) {
            FLAGS.put(arguments[i], arguments[i + 1]);
        }
        var lease = FLAGS.get("--lease").split("/");
        var stopped = new CountDownLatch(1);
        var config = new LeaderElectionConfigBuilder()
            .withName(lease[1])
            .withLock(new LeaseLock(lease[0], lease[1], FLAGS.get("--identity")))
            .withLeaseDuration(seconds("--lease-duration"))
            .withRenewDeadline(seconds("--renew-deadline"))
            .withRetryPeriod(seconds("--retry-period"))
            .withReleaseOnCancel(true)
            .withLeaderCallbacks(new LeaderCallbacks(
                () -> log("started", ""),
                () -> {
                    log("stopped", "");
                    stopped.countDown();
                },
                holder -> log("observed", String.valueOf(holder))))
            .build();
        var elector = new KubernetesClientBuilder().build().leaderElector().withConfig(config).build();
        log("campaigning", "");
        var election = elector.start();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> election.cancel(true)));
        stopped.await();
        System.exit(1);
    }

    private static Duration seconds(String flag) {
        return Duration.ofSeconds(Long.parseLong(FLAGS.get(flag)));
    }

    /** On Linux, nanoTime reads CLOCK_MONOTONIC. */
    private static void log(String event, String detail) {
        long now = System.nanoTime();
        System.out.println(
            JSON.asJson(Map.of("event", event, "identity", FLAGS.get("--identity"), "ns", now, "detail", detail)));
    }
}
