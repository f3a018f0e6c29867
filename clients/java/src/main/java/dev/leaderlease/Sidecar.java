package dev.leaderlease;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeoutException;

/** Sends requests to the sidecar. Each timeout covers the body, which that of {@link HttpRequest} does not. */
final class Sidecar {
    static final System.Logger LOG = System.getLogger("dev.leaderlease");

    /** For an answer that needs no quorum, or for which the sidecar waits at most 2 s. */
    static final Duration ANSWER_TIMEOUT = Duration.ofSeconds(5);

    private static final Gson JSON = new GsonBuilder()
            .setFieldNamingPolicy(FieldNamingPolicy.LOWER_CASE_WITH_UNDERSCORES)
            .create();

    private final String address;
    private final HttpClient client;

    Sidecar(String field, String address) {
        if (!address.matches("http://[\\w.:\\[\\]-]+/?") || URI.create(address).getHost() == null) {
            throw new IllegalArgumentException(
                    "%s: invalid value '%s': must be a URL such as http://127.0.0.1:4040".formatted(field, address));
        }
        this.address = address.replaceFirst("/$", "");
        this.client = HttpClient.newBuilder()
                .proxy(HttpClient.Builder.NO_PROXY)
                .version(HttpClient.Version.HTTP_1_1)
                .executor(Threads.POOL)
                .build();
    }

    Answer get(String path) throws InterruptedException {
        return await(start(HttpRequest.newBuilder(URI.create(address + path))), ANSWER_TIMEOUT);
    }

    Answer post(String path, Map<String, Object> body, Duration timeout) throws InterruptedException {
        return await(startPost(path, body), timeout);
    }

    /** Like {@link #post}, but keeps an interrupt for later. */
    Answer postAnyway(String path, Map<String, Object> body, Duration timeout) {
        var answer = startPost(path, body);
        long until = System.nanoTime() + timeout.toNanos();
        boolean wasInterrupted = false;
        try {
            while (true) {
                try {
                    return result(answer, Duration.ofNanos(until - System.nanoTime()));
                } catch (InterruptedException _) {
                    wasInterrupted = true;
                }
            }
        } finally {
            answer.cancel(true);
            if (wasInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    void close() {
        client.shutdownNow();
    }

    private Future<Answer> startPost(String path, Map<String, Object> body) {
        return start(
                HttpRequest.newBuilder(URI.create(address + path)).POST(BodyPublishers.ofString(JSON.toJson(body))));
    }

    private Future<Answer> start(HttpRequest.Builder request) {
        return Threads.POOL.submit(() -> send(request.build())); // sendAsync would need the common pool.
    }

    private Answer send(HttpRequest request) throws IOException, InterruptedException {
        long askedAtNanos = System.nanoTime();
        var response = client.send(request, BodyHandlers.ofString());
        var answer = JSON.fromJson(response.body(), Answer.class);
        if (!answer.isFromSidecar()) {
            answer.error = "the server at " + address + " is not a sidecar; check LEADERLEASE_URL";
        }
        if (answer.error != null) {
            throw response.statusCode() == LockedException.STATUS
                    ? new LockedException(answer.error)
                    : new SidecarException(answer.error, response.statusCode(), null);
        }
        answer.askedAtNanos = askedAtNanos;
        return answer;
    }

    private Answer await(Future<Answer> answer, Duration timeout) throws InterruptedException {
        try {
            return result(answer, timeout);
        } finally {
            answer.cancel(true); // closes the connection, which withdraws the request
        }
    }

    private Answer result(Future<Answer> answer, Duration timeout) throws InterruptedException {
        try {
            return answer.get(timeout.toNanos(), NANOSECONDS);
        } catch (ExecutionException | TimeoutException error) {
            var cause = error instanceof ExecutionException ? error.getCause() : error;
            if (cause instanceof SidecarException refusal) {
                refusal.fillInStackTrace(); // That of the pool's thread does not show the caller.
                throw refusal;
            }
            throw new SidecarException("the sidecar at " + address + " has not answered: " + cause, 0, cause);
        }
    }
}
