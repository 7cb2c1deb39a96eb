import io.lettuce.core.RedisClient;
import io.lettuce.core.api.async.RedisAsyncCommands;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import switchboard.service.Push;
import switchboard.service.PushResult;
import switchboard.service.Receiver;
import switchboard.service.Service;

/**
 * Callers of the Java library and of Lettuce. {@code ../service.rs} describes the protocol. Each
 * caller is a chain of futures, without a thread of its own.
 */
final class Callers {
    private interface Method {
        CompletionStage<Integer> call(List<String> names, String data);
    }

    private final Method method;
    private final int expected;
    private final String data;
    private final List<List<String>> lists;
    private final long end;
    private final AtomicInteger calls = new AtomicInteger();

    private Callers(Method method, String[] words) {
        this.method = method;
        expected = Integer.parseInt(words[3]);
        data = words[4];
        lists = Arrays.stream(words, 5, words.length).map(word -> List.of(word.split(","))).toList();
        end = System.nanoTime() + Long.parseLong(words[2]) * 1_000_000;
    }

    private int takeTurn(int callers) {
        List<CompletableFuture<Void>> chains = Stream.generate(CompletableFuture<Void>::new).limit(callers).toList();
        chains.forEach(this::callNext);
        chains.forEach(CompletableFuture::join);
        return calls.get();
    }

    private void callNext(CompletableFuture<Void> chain) {
        List<String> names = lists.get(calls.getAndIncrement() % lists.size());
        method.call(names, data).whenComplete((got, error) -> {
            if (error != null) {
                chain.completeExceptionally(error);
            } else if (got != expected) {
                chain.completeExceptionally(new AssertionError(names.get(0) + ": " + got + " instead of " + expected));
            } else if (System.nanoTime() - end < 0) {
                callNext(chain);
            } else {
                chain.complete(null);
            }
        });
    }

    private static int delivered(Collection<PushResult> results) {
        return results.stream().mapToInt(PushResult::delivered).sum();
    }

    private static List<Service.Item> items(List<String> users, String data) {
        return users.stream().map(user -> new Service.Item(Receiver.user(user), Push.of(data))).toList();
    }

    private static Map<String, Method> methodsOf(Service service, RedisAsyncCommands<String, String> store) {
        return Map.of(
                "get", (names, data) -> store.get(names.get(0))
                        .thenApply(value -> value.contains("\"online\":true") ? 1 : 0),
                "user", (names, data) -> service.user(names.get(0)).thenApply(user -> user.connections().size()),
                "users", (names, data) -> service.users(names)
                        .thenApply(users -> users.values().stream().mapToInt(user -> user.connections().size()).sum()),
                "connection", (names, data) -> service.connection(names.get(0))
                        .thenApply(found -> found.orElseThrow().id().equals(names.get(0)) ? 1 : 0),
                "topic", (names, data) -> service.topic(names.get(0)).thenApply(topic -> (int) topic.connections()),
                "pushToUser", (names, data) -> service.pushToUser(names.get(0), Push.of(data))
                        .thenApply(PushResult::delivered),
                "pushToTopic", (names, data) -> service.pushToTopic(names.get(0), Push.of(data))
                        .thenApply(PushResult::delivered),
                "pushToUsers", (names, data) -> service.pushToUsers(names, Push.of(data))
                        .thenApply(results -> delivered(results.values())),
                "pushBatch", (names, data) -> service.pushBatch(items(names, data)).thenApply(Callers::delivered));
    }

    public static void main(String[] arguments) throws IOException {
        String key = System.getenv("SWITCHBOARD_KEY");
        try (Service service = Service.builder(System.getenv("SWITCHBOARD_API")).key(key).build();
                RedisClient redis = RedisClient.create(System.getenv("REDIS_URL"))) {
            Map<String, Method> methods = methodsOf(service, redis.connect().async());

            System.out.println("ready");
            BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
            for (String line = lines.readLine(); line != null; line = lines.readLine()) {
                String[] words = line.split(" ");
                System.out.println(new Callers(methods.get(words[0]), words).takeTurn(Integer.parseInt(words[1])));
            }
        }
    }
}
