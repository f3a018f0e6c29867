// Works under a lock by key, by the rules of docs/locks.md.
// With Java 25 or later: java Lock.java jobs/ann@example.org 10
import module java.net.http;

final String SIDECAR = System.getenv().getOrDefault("LEADERLEASE_URL", "http://127.0.0.1:4040");
final HttpClient CLIENT = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
final long MARGIN_MS = 100; // for an interrupt to take effect

interface Step {
    boolean run(long term) throws Exception;
}

CompletableFuture<String> post(String path, String body) {
    var request = HttpRequest.newBuilder(URI.create(SIDECAR + "/v1/locks" + path))
        .POST(HttpRequest.BodyPublishers.ofString(body))
        .build();
    return CLIENT.sendAsync(request, HttpResponse.BodyHandlers.ofString())
        .thenApply(HttpResponse::body)
        .orTimeout(40, TimeUnit.SECONDS); // the wait, and 10 s
}

/** Returns a simple value of the answer, which an error lacks. If you have a JSON library, use that. */
String field(String json, String key) throws IOException {
    var match = Pattern.compile("[{,]\\s*\"" + key + "\"\\s*:\\s*\"?(\\w+)").matcher(json);
    if (!match.find()) {
        throw new IOException(json);
    }
    return match.group(1);
}

/** Calls step until it returns true. Each step is interrupted before the lock can end, so keep it short. */
void withLock(String name, Step step) throws Exception {
    String quoted = name.replace("\\", "\\\\").replace("\"", "\\\"");
    String lock = post("", "{\"name\": \"" + quoted + "\", \"wait\": \"30s\"}").get();
    String path = "/" + field(lock, "id");
    long term = Long.parseLong(field(lock, "term"));
    try {
        for (boolean isDone = false; !isDone; ) {
            long askedAt = System.nanoTime(); // monotonic; remaining_ms counts from before the request
            long remainingMs = Long.parseLong(field(post(path + "/refresh", "").get(), "remaining_ms"));
            isDone = runUntil(askedAt + TimeUnit.MILLISECONDS.toNanos(remainingMs - MARGIN_MS), step, term);
        }
    } finally {
        post(path + "/release", "").exceptionally(error -> "").join(); // without a release, the lock expires
    }
}

boolean runUntil(long deadline, Step step, long term) throws Exception {
    if (deadline - System.nanoTime() <= 0) {
        throw new TimeoutException("the lock was not refreshed in time");
    }
    var result = new FutureTask<>(() -> step.run(term));
    var thread = new Thread(result);
    thread.start();
    try {
        return result.get(deadline - System.nanoTime(), TimeUnit.NANOSECONDS);
    } finally {
        thread.interrupt();
        thread.join(); // the release must not come before the end of the step
    }
}

void main(String[] arguments) throws Exception {
    var steps = new AtomicInteger(Integer.parseInt(arguments[1]));
    // Your work. Send term with each write.
    // A call that ignores interrupts, as most JDBC calls do, needs a timeout of its own.
    withLock(arguments[0], term -> {
        Thread.sleep(100);
        IO.println("worked with term " + term);
        return steps.decrementAndGet() <= 0;
    });
}
