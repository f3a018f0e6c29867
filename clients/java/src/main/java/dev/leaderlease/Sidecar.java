package dev.leaderlease;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URI;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeoutException;

/**
 * Sends requests to the sidecar. It does not use HttpClient, which needs several times the CPU time for requests as rare
 * as these, and whose timeout does not cover the body either.
 */
final class Sidecar {
    static final System.Logger LOG = System.getLogger("dev.leaderlease");

    /** For an answer that needs no quorum, or for which the sidecar waits at most 2 s. */
    static final Duration ANSWER_TIMEOUT = Duration.ofSeconds(5);

    private static final Gson JSON = new GsonBuilder()
            .setFieldNamingPolicy(FieldNamingPolicy.LOWER_CASE_WITH_UNDERSCORES)
            .create();

    private final String address;

    Sidecar(String field, String address) {
        if (!address.matches("http://[\\w.:\\[\\]-]+/?")) {
            throw new IllegalArgumentException(
                    "%s: invalid value '%s': must be a URL such as http://127.0.0.1:4040".formatted(field, address));
        }
        this.address = address.replaceFirst("/$", "");
    }

    Answer get(String path) throws InterruptedException {
        try (var request = new Request(path, null, ANSWER_TIMEOUT)) {
            return request.await();
        }
    }

    Answer post(String path, Map<String, Object> body, Duration timeout) throws InterruptedException {
        try (var request = new Request(path, body, timeout)) {
            return request.await();
        }
    }

    /** Like {@link #post}, but keeps an interrupt for later. */
    Answer postAnyway(String path, Map<String, Object> body, Duration timeout) {
        boolean wasInterrupted = false;
        try (var request = new Request(path, body, timeout)) {
            while (true) {
                try {
                    return request.await();
                } catch (InterruptedException _) {
                    wasInterrupted = true;
                }
            }
        } finally {
            if (wasInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    /** Runs in the pool, so that the caller can be interrupted, and one timeout covers all steps. */
    private final class Request implements AutoCloseable {
        private final long askedAtNanos = System.nanoTime();
        private final Duration timeout;
        private final Future<Answer> answer;
        private volatile HttpURLConnection connected;

        Request(String path, Map<String, Object> body, Duration timeout) {
            var content = body == null ? null : JSON.toJson(body).getBytes(UTF_8);
            this.timeout = timeout;
            this.answer = Threads.POOL.submit(() -> send(path, content));
        }

        private Answer send(String path, byte[] content) throws IOException, InterruptedException {
            var connection =
                    (HttpURLConnection) URI.create(address + path).toURL().openConnection(Proxy.NO_PROXY);
            int timeoutMs = (int) Math.max(1, timeout.toMillis());
            connection.setConnectTimeout(timeoutMs);
            connection.setReadTimeout(timeoutMs);
            connection.setInstanceFollowRedirects(false);
            connection.setDoOutput(content != null);
            connection.connect();
            connected = connection;
            if (Thread.interrupted()) {
                connection.disconnect();
                throw new InterruptedException();
            }
            if (content != null) {
                connection.getOutputStream().write(content);
            }
            int status = connection.getResponseCode();
            try (var stream = status < 400 ? connection.getInputStream() : connection.getErrorStream()) {
                var result = JSON.fromJson(new InputStreamReader(stream, UTF_8), Answer.class);
                result.status = status;
                result.askedAtNanos = askedAtNanos;
                return result;
            }
        }

        Answer await() throws InterruptedException {
            Answer result;
            try {
                result = answer.get(askedAtNanos + timeout.toNanos() - System.nanoTime(), NANOSECONDS);
            } catch (ExecutionException | TimeoutException error) {
                var cause = error instanceof ExecutionException ? error.getCause() : error;
                throw new SidecarException("the sidecar at " + address + " has not answered: " + cause, 0, cause);
            }
            if (!result.isFromSidecar()) {
                result.error = "the server at " + address + " is not a sidecar; check LEADERLEASE_URL";
            }
            if (result.error == null) {
                return result;
            }
            throw result.status == LockedException.STATUS
                    ? new LockedException(result.error)
                    : new SidecarException(result.error, result.status, null);
        }

        /** Withdraws a request without an answer, by closing its connection. That can block during a read. */
        @Override
        public void close() {
            if (answer.cancel(true) && connected != null) {
                Threads.POOL.execute(connected::disconnect);
            }
        }
    }
}
