// Works only while its pod leads. It needs the library, as in docs/libraries.md.
import dev.leaderlease.LeaderLease;

void main() throws Exception {
    var client = new LeaderLease();
    Runtime.getRuntime().addShutdownHook(new Thread(client::close));
    var call = client.whileLeader(lease -> {
        while (true) {
            lease.check(Duration.ofMillis(300));
            IO.println("working in term " + lease.term());
            Thread.sleep(200);
        }
    });
    call.get();
}
