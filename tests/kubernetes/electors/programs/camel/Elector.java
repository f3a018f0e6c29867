import io.fabric8.kubernetes.client.utils.KubernetesSerialization;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import org.apache.camel.cluster.CamelClusterEventListener;
import org.apache.camel.component.kubernetes.cluster.KubernetesClusterService;
import org.apache.camel.component.kubernetes.cluster.LeaseResourceType;
import org.apache.camel.impl.DefaultCamelContext;

/** An elector on Apache Camel's KubernetesClusterService. It leads while a clustered route would run. */
public final class Elector {
    private static final KubernetesSerialization JSON = new KubernetesSerialization();
    private static final Map<String, String> FLAGS =
        new HashMap<>(Map.of("--lease-duration", "15", "--renew-deadline", "10", "--retry-period", "2"));
    private static final CountDownLatch STOPPED = new CountDownLatch(1);
    private static boolean hasStarted;

    public static void main(String[] arguments) throws Exception {
        for (int i = 0; i < arguments.length; i += 2) {
            FLAGS.put(arguments[i], arguments[i + 1]);
        }
        var lease = FLAGS.get("--lease").split("/");
        // Camel names its Lease RESOURCE-GROUP.
        var name = lease[1].split("-", 2);
        var service = new KubernetesClusterService();
        service.setLeaseResourceType(LeaseResourceType.Lease);
        service.setKubernetesResourcesNamespace(lease[0]);
        service.setKubernetesResourceName(name[0]);
        service.setPodName(FLAGS.get("--identity"));
        service.setLeaseDurationMillis(milliseconds("--lease-duration"));
        service.setRenewDeadlineMillis(milliseconds("--renew-deadline"));
        service.setRetryPeriodMillis(milliseconds("--retry-period"));
        var context = new DefaultCamelContext();
        context.addService(service);
        context.start();
        log("campaigning");
        CamelClusterEventListener.Leadership listener = (view, leader) -> report(view.getLocalMember().isLeader());
        service.getView(name[1]).addEventListener(listener);
        STOPPED.await();
        System.exit(1);
    }

    private static synchronized void report(boolean isLeader) {
        if (isLeader && !hasStarted) {
            hasStarted = true;
            log("started");
        } else if (!isLeader && hasStarted && STOPPED.getCount() > 0) {
            log("stopped");
            STOPPED.countDown();
        }
    }

    private static long milliseconds(String flag) {
        return 1000 * Long.parseLong(FLAGS.get(flag));
    }

    /** On Linux, nanoTime reads CLOCK_MONOTONIC. */
    private static void log(String event) {
        long now = System.nanoTime();
        System.out.println(
            JSON.asJson(Map.of("event", event, "identity", FLAGS.get("--identity"), "ns", now, "detail", "")));
    }
}
