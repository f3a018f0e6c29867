// Works only while its sidecar leads, by the three rules of docs/sidecar.md.
// With Java 25 or later: java App.java
import module java.net.http;

final String SIDECAR = System.getenv().getOrDefault("LEADERLEASE_URL", "http://127.0.0.1:4040");
final HttpClient CLIENT = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
final long ACTION_MAX_MS = 300; // an action is interrupted after this time
final long MARGIN_MS = 100; // for the interrupt to take effect
final long PAUSE_MS = 200;
volatile boolean isStopping;

/**
 * One action of your application. Send term with each write.
 * A call that ignores interrupts, as most JDBC calls do, needs a timeout of its own.
 */
void work(long term) {
    try {
        Thread.sleep(100);
        IO.println("worked with term " + term);
    } catch (InterruptedException error) {
        IO.println("standing by: " + error);
    }
}

String ask(String method, String path) throws Exception {
    var request = HttpRequest.newBuilder(URI.create(SIDECAR + path))
        .method(method, HttpRequest.BodyPublishers.noBody())
        .build();
    var response = CLIENT.sendAsync(request, HttpResponse.BodyHandlers.ofString());
    try {
        // Unlike the timeout of HttpRequest, this one includes reading the body.
        return response.get(1, TimeUnit.SECONDS).body();
    } finally {
        response.cancel(true);
    }
}

/** Returns a simple value of the answer, or "". If you have a JSON library, use that. */
String field(String json, String key) {
    var match = Pattern.compile("[{,]\\s*\"" + key + "\"\\s*:\\s*\"?([^\",}\\s]*)").matcher(json);
    return match.find() ? match.group(1) : "";
}

void step(boolean isLast) throws Exception {
    long askedAt = System.nanoTime(); // monotonic; remaining_ms counts from before the request
    String answer = ask("GET", "/");
    if (isLast || field(answer, "state").equals("stepping_down")) {
        // No action is running, so the next leader can begin at once.
        ask("POST", "/v1/leases/" + field(answer, "lease") + "/release?term=" + field(answer, "term"));
        return;
    }
    if (!field(answer, "is_leader").equals("true")) {
        return;
    }
    long term = Long.parseLong(field(answer, "token"));
    String remainingMs = field(answer, "remaining_ms"); // null for a permanent lock
    var action = new Thread(() -> work(term));
    long stopAt = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(ACTION_MAX_MS);
    long neededMs = TimeUnit.NANOSECONDS.toMillis(stopAt - askedAt) + MARGIN_MS;
    if (remainingMs.equals("null") || neededMs < Long.parseLong(remainingMs)) {
        action.start();
        TimeUnit.NANOSECONDS.timedJoin(action, stopAt - System.nanoTime());
        action.interrupt();
        action.join();
    }
}

void main() throws InterruptedException {
    var ended = new CompletableFuture<Void>();
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
        isStopping = true;
        ended.completeOnTimeout(null, 5, TimeUnit.SECONDS).join();
    }));
    for (boolean isLast = false; !isLast; ) {
        Thread.sleep(PAUSE_MS);
        isLast = isStopping;
        try {
            step(isLast);
        } catch (Exception error) {
            IO.println("standing by: " + error);
        }
    }
    ended.complete(null);
}
