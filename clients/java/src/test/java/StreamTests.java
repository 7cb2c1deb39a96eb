import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.util.RawValue;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Function;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import switchboard.service.Freshness;
import switchboard.service.Policy;
import switchboard.service.Push;
import switchboard.service.PushResult;
import switchboard.service.PushResult.Outcome;
import switchboard.service.RegisterOptions;
import switchboard.service.Registry;
import switchboard.service.Service;
import switchboard.service.SwitchboardException;
import switchboard.service.Trace;
import switchboard.service.User;

/** Lookups and pushes of a service on the stream without a session. */
final class StreamTests extends Fixture {
    private static final Push UNTIL_ACK = patient("slow").ack(Push.Ack.CLIENT);

    private final String nobody = unique("nobody");

    @Test
    void resultsEqualThoseOfHttpWhichAProxyWithoutWebSocketsGets() throws Exception {
        Registry registry = registry();
        String odd = unique("a/b \"\\?%ü😀");
        Inbox socket = connect(registry, odd, new Inbox(), RegisterOptions.of(Policy.multi()).meta(Map.of("a", 1.5)));
        join(registry, socket, odd);
        String id = socket.registration.connection();
        List<Function<Service, Future<?>>> operations = List.of(
                one -> one.user(odd).thenApply(User::connections),
                one -> one.user("lone \ud800").thenApply(User::online),
                one -> one.user("u".repeat(256)),
                one -> one.user("line\nbreak"),
                one -> one.with(Freshness.cached().minRevision(-1)).user(odd),
                one -> one.with(Freshness.cached()).users(List.of(odd, nobody))
                        .thenApply(users -> users.values().stream().map(User::connections).toList()),
                one -> one.connection(id),
                one -> one.connection(id + "9"),
                one -> one.connection("malformed"),
                one -> one.topic(odd).thenApply(topic -> List.of(topic.connections(), topic.gateways())),
                one -> one.pushToUser(odd, patient(List.of(Double.NaN, "\ud800\0"))),
                one -> one.pushToUser(nobody, patient(0)),
                one -> one.pushToUser(odd, Push.of("e".repeat(129), 0)),
                one -> one.pushToConnection(id, patient(new byte[] {0, -1})),
                one -> one.pushToConnection(id + "9", patient(0)),
                one -> one.pushToTopic(odd, patient(0).except(id)),
                one -> one.pushToTopics(List.of(nobody, odd), patient(0)),
                one -> one.pushToSession(registry.session(), patient(0)));

        Relay plain = owned(new Relay(apis[0]));
        plain.refusesUpgrades = true;
        Service overHttp = service(plain.url);
        Relay relay = owned(new Relay(apis[0]));
        Service streaming = streaming(relay);
        for (Function<Service, Future<?>> operation : operations) {
            equal(summary(operation.apply(overHttp)), summary(operation.apply(streaming)));
        }

        equal(0L, relay.requests());
        check(plain.refusals.get() > 0, "the proxy has refused a stream");
    }

    @Test
    void pushesOnTheStreamHaveTheirPayloadTraceAndKey() throws Exception {
        Inbox socket = connect(registry(), unique("alice"), new Inbox());
        String user = socket.registration.user();
        Relay relay = owned(new Relay(apis[0]));
        Service streaming = streaming(relay);
        Trace trace = new Trace("00-5b8efff798038103d269b633813fc60c-eee19b7ec3c1b174-01", "shop=7");

        Push keyed = patient(1).trace(trace).idempotencyKey(unique("\"key\\"));
        String id = await(streaming.pushToUser(user, keyed)).id().orElseThrow();
        equal(trace, next(socket.messages).trace());
        equal(id, await(service.pushToUser(user, keyed)).id().orElseThrow());

        await(streaming.broadcast(patient(new byte[] {7}).trace(new Trace("no\nheader", null))));
        equal((byte) 7, next(socket.messages).bytes()[0]);
        equal(0L, relay.requests());
    }

    @Test
    void theStreamBelongsToTheAppOfItsService() throws Exception {
        String user = connect(registry(), unique("alice"), new Inbox()).registration.user();
        String app = unique("shop");
        Browser.post(apis[0] + "/v1/apps", "{\"id\":\"" + app + "\"}");
        Relay relay = owned(new Relay(apis[0]));
        Service.Builder settings = Service.builder(relay.url).app(app).attempt(PATIENCE).deadline(PATIENCE);
        Service other = streaming(relay, owned(settings.build()));

        equal(false, await(other.user(user)).online());
        equal(Outcome.OFFLINE, await(other.pushToUser(user, patient(0))).outcome());
        equal(0L, relay.requests());
    }

    @Test
    void oddJsonAndASlowPushSpoilNoNeighbour() throws Exception {
        String deep = "[".repeat(2000) + "]".repeat(2000);
        RegisterOptions options = RegisterOptions.of(Policy.multi()).meta(Map.of("a", new RawValue(deep)));
        Inbox.Answering socket = connect(registry(), unique("alice"), new Inbox.Answering(), options);
        String user = socket.registration.user();
        Relay relay = owned(new Relay(apis[0]));
        Service streaming = streaming(relay);
        CompletableFuture<PushResult> slow = streaming.pushToUser(user, UNTIL_ACK);
        CompletableFuture<Object> ack = next(socket.answers);

        for (String raw : List.of("{", "", "1}},{", "1,\"all\":true", "NaN", "\"\n\"", "\"\\ud800\"", "1e9999999999",
                "[".repeat(900) + "]".repeat(900), deep, "\"" + "ü".repeat(9000) + "\"")) {
            Push push = patient(new RawValue(raw));
            equal(summary(service(apis[0]).pushToUser(user, push)), summary(streaming.pushToUser(user, push)));
        }
        equal(1, await(streaming.pushToUser(user, patient(0))).delivered());
        User found = await(streaming.users(List.of(user))).get(user);
        equal("{\"a\":" + deep + "}", found.connections().get(0).meta().toString());

        check(!slow.isDone(), "the slow push is open");
        ack.complete(new RawValue(deep));
        equal(deep, await(slow).results().get(0).reply().toString());
        equal(0L, relay.handshakes());
    }

    @Test
    void aBurstAboveTheLimitOfOpenFramesSharesOneConnection() throws Exception {
        Relay relay = owned(new Relay(apis[0]));
        Service streaming = streaming(relay);
        List<CompletableFuture<User>> lookups =
                IntStream.range(0, 20_000).mapToObj(number -> streaming.user(nobody + number)).toList();
        for (CompletableFuture<User> lookup : lookups) {
            equal(false, await(lookup).online());
        }

        equal(List.of(0L, 0L), List.of(relay.requests(), relay.handshakes()));
    }

    @Test
    void aPushThatEndsBeforeItsWriteIsNeverWritten() throws Exception {
        Inbox.Answering socket = connect(registry(), unique("alice"), new Inbox.Answering());
        String user = socket.registration.user();
        Relay relay = owned(new Relay(apis[0]));
        relay.allowsOneOpenFrame = true;
        Service streaming = streaming(relay);
        CompletableFuture<PushResult> slow = streaming.pushToUser(user, UNTIL_ACK);
        equal("\"slow\"", socket.next());

        CompletableFuture<PushResult> cancelled = streaming.pushToUser(user, patient("cancelled"));
        CompletableFuture<PushResult> last = streaming.pushToUser(user, patient("last"));
        cancelled.cancel(false);
        Push hasty = Push.of("hasty").deadline(Duration.ofMillis(50));
        equal(Outcome.UNAVAILABLE, await(streaming.pushToUser(user, hasty)).outcome());

        next(socket.answers).complete("done");
        equal(List.of(1, 1), List.of(await(slow).delivered(), await(last).delivered()));
        equal("\"last\"", socket.next());
        check(socket.messages.isEmpty(), "no other push has arrived");
    }

    @Test
    void aDeadlineEndsOnlyItsOwnPushAndACloseEndsAll() throws Exception {
        Inbox.Answering socket = connect(registry(), unique("alice"), new Inbox.Answering());
        String user = socket.registration.user();
        Relay relay = owned(new Relay(apis[0]));
        Service streaming = streaming(relay);
        CompletableFuture<PushResult> slow = streaming.pushToUser(user, UNTIL_ACK);
        next(socket.answers);

        relay.mode = Relay.Mode.DROP_RESPONSES;
        Push hasty = Push.of(0).deadline(Duration.ofMillis(100));
        eventually("a push is written within its deadline",
                () -> await(streaming.pushToUser(nobody, hasty)).outcome() == Outcome.UNKNOWN);
        check(!slow.isDone(), "the slow push is open");

        streaming.close();
        equal(Outcome.UNKNOWN, await(slow).outcome());
        eventually("all connections are closed", relay::isIdle);
    }

    @Test
    void pushesOfABrokenStreamArriveOnceAndAreNotOffline() throws Exception {
        Inbox socket = connect(registry(), unique("alice"), new Inbox());
        String user = socket.registration.user();
        Relay relay = owned(new Relay(apis[0]));
        Service streaming = streaming(relay, apis[1]);

        relay.mode = Relay.Mode.DROP_RESPONSES;
        CompletableFuture<PushResult> toNobody = streaming.pushToUser(nobody, patient(0));
        CompletableFuture<User> lookup = streaming.user(user);
        List<CompletableFuture<PushResult>> pushes =
                IntStream.range(0, 64).mapToObj(number -> streaming.pushToUser(user, patient(number))).toList();
        eventually("all pushes have arrived", () -> socket.messages.size() == pushes.size());
        relay.cut();

        for (CompletableFuture<PushResult> push : pushes) {
            equal(1, await(push).delivered());
        }
        equal(Outcome.UNKNOWN, await(toNobody).outcome());
        equal(true, await(lookup).online());
        equal(pushes.size(), socket.messages.size());
    }

    @Test
    void aDrainAndAStopUnderLoadFailNothing() throws Exception {
        Process cluster = start(Environment.cluster(2, folder()));
        JsonNode gateways = json(lineOf(cluster, "{")).path("gateways");
        String first = "http://" + gateways.path(0).path("api").asText();
        Relay drained = owned(new Relay(first));
        Relay stopped = owned(new Relay("http://" + gateways.path(1).path("api").asText()));
        Service streaming = streaming(drained, stopped.url, apis[0]);

        AtomicBoolean isOver = new AtomicBoolean();
        owned(() -> isOver.set(true));
        AtomicLong lookups = new AtomicLong();
        Callable<Void> load = () -> {
            while (!isOver.get()) {
                equal(false, await(streaming.user(nobody)).online());
                lookups.incrementAndGet();
            }
            return null;
        };
        List<Future<Void>> callers = IntStream.range(0, 4).mapToObj(number -> inThread(load)).toList();

        Browser.post(first + "/v1/gateways/" + gateways.path(0).path("id").asText() + "/drain", "{}");
        eventually("the service moves to the second gateway", () -> stopped.handshakes() > 0);
        cluster.toHandle().destroy();
        await(cluster.onExit());
        long before = lookups.get();
        eventually("lookups go on", () -> lookups.get() > before + callers.size());

        isOver.set(true);
        for (Future<Void> caller : callers) {
            await(caller);
        }
    }

    @Test
    void stagesThatBlockStallNoOtherOperation() throws Exception {
        Service streaming = streaming(owned(new Relay(apis[0])));
        CompletableFuture<Void> gate = new CompletableFuture<>();
        owned(() -> gate.complete(null));
        AtomicLong blocked = new AtomicLong();
        Thread test = Thread.currentThread();

        // The stage of a lookup that is already done runs in this thread.
        eventually("more stages block than the pool has threads at first", () -> {
            for (int count = 0; count < 16; count++) {
                streaming.user(nobody).thenRun(() -> {
                    if (Thread.currentThread() != test && !streaming.user(nobody).join().online()) {
                        blocked.incrementAndGet();
                        gate.join();
                    }
                });
            }
            return blocked.get() > Math.max(8, Runtime.getRuntime().availableProcessors());
        });
        equal(Outcome.OFFLINE, await(streaming.pushToUser(nobody, patient(0))).outcome());
    }

    @Test
    void oneCallOpensNoStreamAndAScriptEndsWithoutAClose() throws Exception {
        Relay relay = owned(new Relay(apis[0]));
        await(service(relay.url).user(nobody));
        equal(List.of(1L, 0L), List.of(relay.requests(), relay.handshakes()));

        Process script = start(new ProcessBuilder(Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-XX:TieredStopAtLevel=1", "-cp", System.getProperty("java.class.path"), Script.class.getName(),
                relay.url));
        equal(0, await(script.onExit()).exitValue());
        check(relay.handshakes() > 0, "the script has opened a stream");
    }

    /** Service whose stream through the relay is open. The relay counts requests from then on. */
    private Service streaming(Relay relay, String... others) throws Exception {
        List<String> urls = new ArrayList<>(List.of(relay.url));
        urls.addAll(List.of(others));
        return streaming(relay, service(urls.toArray(String[]::new)));
    }

    private Service streaming(Relay relay, Service streaming) throws Exception {
        eventually("a lookup needs no request", () -> {
            relay.sent.setLength(0);
            await(streaming.user(nobody));
            return relay.requests() == 0 && relay.handshakes() == 0;
        });
        return streaming;
    }

    /** Parts of a result or a refusal that two equal operations have in common. */
    private static Object summary(Future<?> operation) throws Exception {
        try {
            Object result = await(operation);
            return result instanceof PushResult push ? List.of(push.outcome(), push.delivered()) : result;
        } catch (ExecutionException failure) {
            SwitchboardException error = as(SwitchboardException.class, failure.getCause());
            return List.of(error.code(), error.status());
        }
    }

    /** Program that makes some calls, and never closes its service. */
    static final class Script {
        private Script() { }

        public static void main(String[] arguments) {
            Duration patience = Duration.ofSeconds(60);
            Service service = Service.builder(arguments).attempt(patience).deadline(patience).build();
            for (int count = 0; count < 10; count++) {
                service.user("nobody").join();
            }
        }
    }
}
