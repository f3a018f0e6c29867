// The program of bench/libraries for Java.
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import dev.leaderlease.LeaderLease;
import dev.leaderlease.Lease;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;

final HttpClient plain =
        HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

JsonObject post(String path, String body) throws IOException, InterruptedException {
    var request = HttpRequest.newBuilder(URI.create(System.getenv("LEADERLEASE_URL") + path))
            .POST(HttpRequest.BodyPublishers.ofString(body));
    var response = plain.send(request.build(), HttpResponse.BodyHandlers.ofString());
    return JsonParser.parseString(response.body()).getAsJsonObject();
}

void work(Lease unused) throws InterruptedException {
    IO.println("start");
    Thread.sleep(Long.MAX_VALUE);
}

void main(String[] arguments) throws Exception {
    var name = arguments[1];
    try (var client = new LeaderLease()) {
        switch (arguments[0]) {
            case "leader" -> client.whileLeader(this::work).get();
            case "idle" -> Thread.sleep(Long.MAX_VALUE);
            case "shards" -> client.eachShard(name, this::work).get();
            default -> {
                for (int done = 0; done < Integer.parseInt(arguments[2]); done++) {
                    long began = System.nanoTime();
                    client.withLock(name, _ -> {});
                    long between = System.nanoTime();
                    var id = post("/v1/locks", "{\"name\": \"" + name + "\"}")
                            .get("id");
                    post("/v1/locks/" + id.getAsString() + "/release", "");
                    IO.println((between - began) / 1e6 + " " + (System.nanoTime() - between) / 1e6);
                }
            }
        }
    }
}
