import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.util.RawValue;
import java.lang.invoke.MethodHandle;
import java.lang.invoke.MethodHandleProxies;
import java.lang.invoke.MethodHandles;
import java.lang.invoke.MethodType;
import java.net.URL;
import java.net.URLClassLoader;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import switchboard.service.Call;
import switchboard.service.CallResult;
import switchboard.service.Connection;
import switchboard.service.Freshness;
import switchboard.service.HandlerException;
import switchboard.service.IncomingCall;
import switchboard.service.Message;
import switchboard.service.Policy;
import switchboard.service.Push;
import switchboard.service.PushResult;
import switchboard.service.PushResult.Outcome;
import switchboard.service.Receiver;
import switchboard.service.RegisterOptions;
import switchboard.service.Registry;
import switchboard.service.Service;
import switchboard.service.SwitchboardException;
import switchboard.service.Topic;
import switchboard.service.Trace;
import switchboard.service.User;

/** Pushes, calls and lookups of a service. */
final class ServiceTests extends Fixture {
    private static final Call PING = Call.of("ping", Map.of("n", 1)).timeout(PATIENCE).waitFor(PATIENCE);

    @Test
    void metadataAndRepliesBeyondTheLimitsOfJacksonSpoilNoResponse() throws Exception {
        Registry registry = registry();
        String plain = unique("plain");
        connect(registry, plain, new Inbox());

        for (String text : List.of("[".repeat(2000) + "]".repeat(2000), "7".repeat(1001), "1e9999999999")) {
            String user = unique("odd");
            RegisterOptions options = RegisterOptions.of(Policy.multi()).meta(Map.of("a", new RawValue(text)));
            Inbox.Answering socket = connect(registry, user, new Inbox.Answering(), options);
            Map<String, User> users = await(service.users(List.of(user, plain)));
            equal("{\"a\":" + text + "}", users.get(user).connections().get(0).meta().toString());
            check(users.get(plain).online(), "the other user is online");

            CompletableFuture<CallResult> call = service.call(user, PING);
            next(socket.answers).completeExceptionally(new HandlerException("odd", "", new RawValue(text)));
            equal(text, as(CallResult.Failure.class, await(call)).error().data().toString());

            CompletableFuture<PushResult> push = registry.pushToUser(user, patient(1).ack(Push.Ack.CLIENT));
            next(socket.answers).complete(new RawValue(text));
            equal(text, await(push).results().get(0).reply().toString());
        }
    }

    @Test
    void pushesReachEveryKindOfReceiver() throws Exception {
        BlockingQueue<Message> toProcess = new LinkedBlockingQueue<>();
        Registry registry = owned(settings(apis).onMessage(toProcess::add).build());
        String user = unique("a/b ?%ü😀");
        String topic = unique("room:/");
        Inbox socket = connect(registry, user, new Inbox());
        join(registry, socket, topic);
        List<Receiver> receivers = List.of(Receiver.user(user), Receiver.connection(socket.registration.connection()),
                Receiver.topic(topic), Receiver.topics(List.of(unique("empty"), topic)), Receiver.all());
        for (Receiver receiver : receivers) {
            equal(1, await(service.push(receiver, patient(receivers.indexOf(receiver)))).delivered());
            equal(Integer.toString(receivers.indexOf(receiver)), socket.next());
        }
        byte[] bytes = {0, -1, 7};
        equal(1, await(service.pushToSession(registry.session(), patient(bytes))).delivered());
        check(Arrays.equals(bytes, next(toProcess).bytes()), "the bytes arrive as they are");

        String nobody = unique("nobody");
        equal(Outcome.OFFLINE, await(service.pushToUser(nobody, patient(0))).outcome());
        Map<String, PushResult> each = await(service.pushToUsers(List.of(user, nobody), patient("list")));
        equal(1, each.get(user).delivered());
        equal(Outcome.OFFLINE, each.get(nobody).outcome());
        List<PushResult> batch = await(service.pushBatch(List.of(new Service.Item(Receiver.user(nobody), patient(0)),
                new Service.Item(Receiver.topic(topic), patient("batch")))));
        equal(List.of(Outcome.OFFLINE, 1), List.of(batch.get(0).outcome(), batch.get(1).delivered()));
        equal(List.of("\"list\"", "\"batch\""), List.of(socket.next(), socket.next()));
    }

    @Test
    void lookupsShowUsersConnectionsAndTopics() throws Exception {
        Registry registry = registry();
        String topic = unique("room");
        Inbox socket = connect(registry, "..", new Inbox(),
                RegisterOptions.of(Policy.multi()).device("web").remote("203.0.113.7").meta(Map.of("name", "Dots")));
        join(registry, socket, topic);
        String id = socket.registration.connection();
        User user = await(service.user(".."));
        Connection connection = user.connections().get(0);
        equal(List.of(true, id, "web", "203.0.113.7", json("{\"name\":\"Dots\"}"), socket.registration.since()),
                List.of(user.online(), connection.id(), connection.device(), connection.remote(), connection.meta(),
                        connection.granted()));
        equal(Optional.of(connection), await(service.connection(id)));
        equal(Optional.empty(), await(service.connection(id + "9")));
        Service cached = service.with(Freshness.cached().minRevision(user.revision()));
        Map<String, User> users = await(cached.users(List.of("..", topic)));
        equal(List.of(true, false), users.values().stream().map(User::online).toList());
        equal(1L, await(service.topic(topic)).connections());
        eventually("the members are listed",
                () -> await(service.members(topic)).members().equals(List.of(new Topic.Member("..", id))));
    }

    @Test
    void onlyACallThatWasNotAppliedGoesToTheNextAddress() throws Exception {
        Call call = Call.of("job", null);
        Stub cutOff = owned(new Stub("503 Service Unavailable",
                "{\"error\":{\"code\":\"unavailable\",\"applied\":\"no\"},\"reason\":\"unreachable\"}", ""));
        CallResult result = await(service(cutOff.url, apis[0]).call("nobody", call));
        equal("offline", as(CallResult.NotSent.class, result).reason());

        Stub routeless = owned(new Stub("404 Not Found",
                "{\"error\":{\"code\":\"not_found\",\"message\":\"there is no route POST\"}}", ""));
        Service misled = service(routeless.url, apis[0]);
        equal("not_found", failure(SwitchboardException.class, () -> misled.call("nobody", call)).code());
    }

    @Test
    void refusalsFailTheFuture() {
        SwitchboardException refusal = failure(SwitchboardException.class, () -> service.user("u".repeat(256)));
        equal(List.of("bad_request", 400), List.of(refusal.code(), refusal.status()));
        Push longEvent = Push.of("e".repeat(129), 0);
        equal("bad_request", failure(SwitchboardException.class, () -> service.pushToUser("a", longEvent)).code());
        equal("bad_request", failure(SwitchboardException.class, () -> service.call("u".repeat(256), PING)).code());
        failure(IllegalArgumentException.class, () -> service.pushToUser("", patient(0)));
        failure(IllegalArgumentException.class, () -> service.callConnection("c-1-1", PING));
        failure(IllegalArgumentException.class, () -> Push.of(new Object()));
        check(!failure(IllegalArgumentException.class, () -> Service.builder("ftp://a:secret@b").build()).getMessage()
                .contains("secret"), "an error hides the password");
        service.close();
        failure(IllegalStateException.class, () -> service.user("a"));
    }

    @Test
    void aJacksonThatIsTooOldIsRefusedAtTheStart() throws Exception {
        URL[] jars = Stream.of(Service.class, JsonNode.class, JsonParser.class)
                .map(type -> type.getProtectionDomain().getCodeSource().getLocation()).toArray(URL[]::new);
        ClassLoader loader = owned(new URLClassLoader(jars, ClassLoader.getPlatformClassLoader()) {
            @Override
            protected Class<?> findClass(String name) throws ClassNotFoundException {
                if (name.equals(RawValue.class.getName())) {
                    throw new ClassNotFoundException(name);
                }
                return super.findClass(name);
            }
        });

        for (Class<?> type : List.of(Service.class, Registry.class)) {
            MethodType signature = MethodType.methodType(loader.loadClass(type.getName() + "$Builder"), String[].class);
            MethodHandle builder = MethodHandles.publicLookup().findStatic(loader.loadClass(type.getName()), "builder",
                    signature);
            Callable<?> start = MethodHandleProxies.asInterfaceInstance(Callable.class, builder.bindTo(apis));
            check(failure(IllegalStateException.class, start).getMessage().contains("2.14"), "it names the version");
        }
    }

    @Test
    void theDeadlineCoversABodyThatTrickles() throws Exception {
        Stub stub = owned(new Stub("200 OK", "{", " "));
        Service hasty = owned(Service.builder(stub.url).deadline(Duration.ofMillis(300)).build());
        eventually("an attempt gets as far as the body, and closes its connection", () -> {
            equal("unavailable", failure(SwitchboardException.class, () -> hasty.user("a")).code());
            return stub.abandoned.isDone();
        });
    }

    @Test
    void pushesAndCallsCarryTheirTraceContext() throws Exception {
        Trace trace = new Trace("00-5b8efff798038103d269b633813fc60c-eee19b7ec3c1b174-01", "shop=7");
        String user = unique("alice");
        Inbox.Answering socket = connect(registry(), user, new Inbox.Answering());

        await(service.pushToUser(user, Push.of(0).trace(trace).timeout(PATIENCE)));
        equal(trace, next(socket.messages).trace());
        await(service.pushToUser(user, patient(0).trace(new Trace("no\nheader", null))));
        equal(null, next(socket.messages).trace());

        service.call(user, PING.trace(trace).deadline(PATIENCE));
        equal(trace, next(socket.calls).trace());
        equal(null, new IncomingCall("id", "ping", "1", PATIENCE, 1, new CompletableFuture<>()).trace());
    }

    @Test
    void deadAddressesAreSkippedOrReported() throws Exception {
        String dead = deadAddress();
        equal(Outcome.OFFLINE, await(service(dead, apis[0]).pushToUser(unique("nobody"), patient(0))).outcome());
        Call quick = Call.of("ping", null);
        equal("offline",
                as(CallResult.NotSent.class, await(service(dead, apis[0]).call(unique("nobody"), quick))).reason());
        Service lost = owned(Service.builder(dead).deadline(Duration.ofMillis(200)).build());
        equal(Outcome.UNAVAILABLE, await(lost.pushToUser("a", Push.of(0))).outcome());
        equal("unavailable", as(CallResult.NotSent.class, await(lost.call("a", quick))).reason());
        check(failure(SwitchboardException.class, () -> lost.user("a")).getMessage().contains(dead),
                "it names the URL");
    }

    @Test
    void aPushWithALostResponseIsRepeatedAndArrivesOnce() throws Exception {
        Relay relay = owned(new Relay(apis[0]));
        relay.mode = Relay.Mode.BREAK_RESPONSES;
        String user = unique("alice");
        Inbox socket = connect(registry(), user, new Inbox());
        equal(1, await(service(relay.url, apis[1]).pushToUser(user, patient(1))).delivered());
        check(relay.sent.length() > 0, "the first attempt has passed the relay");
        await(service.pushToUser(user, patient(2)));
        equal(List.of("1", "2"), List.of(socket.next(), socket.next()));
        // The receiver may have left between the two attempts.
        equal(Outcome.UNKNOWN, await(service(relay.url, apis[1]).pushToUser(unique("nobody"), patient(0))).outcome());
    }

    @Test
    void aCallWithALostResponseIsNotRepeated() throws Exception {
        Relay relay = owned(new Relay(apis[0]));
        Service caller = service(relay.url, apis[1]);
        String user = unique("charger");
        Inbox.Answering socket = connect(registry(), user, new Inbox.Answering());
        // HttpClient repeats a request if a connection that was kept alive ends without a response.
        await(caller.user(user));
        relay.mode = Relay.Mode.BREAK_RESPONSES;
        CompletableFuture<CallResult> result = caller.call(user, PING);
        next(socket.answers).complete("done");
        equal("no_response", as(CallResult.Unknown.class, await(result)).reason());
        await(service.pushToUser(user, patient(0)));
        equal(1, socket.calls.size());
    }

    @Test
    void callsEndWithRepliesErrorsAndCancellations() throws Exception {
        String user = unique("charger");
        CompletableFuture<CallResult> early = service.call(user, PING);
        Inbox.Answering socket = connect(registry(), user, new Inbox.Answering());
        equal(json("{\"n\":1}"), next(socket.calls).data());
        next(socket.answers).complete(List.of(1, "two"));
        CallResult.Reply reply = as(CallResult.Reply.class, await(early));
        equal(List.of(json("[1,\"two\"]"), socket.registration.connection()),
                List.of(reply.reply(), reply.answerer().connection()));

        CompletableFuture<CallResult> failing =
                service.callConnection(socket.registration.connection(), PING.waitFor(Duration.ZERO));
        next(socket.answers).completeExceptionally(new HandlerException("busy", "charging", Map.of("until", 5)));
        HandlerException error = as(CallResult.Failure.class, await(failing)).error();
        equal(List.of("busy", "charging", json("{\"until\":5}")),
                List.of(error.code(), error.getMessage(), error.data()));

        socket.calls.clear();
        CompletableFuture<CallResult> cancelled = service.call(user, PING.timeout(Duration.ofMinutes(5)));
        IncomingCall call = next(socket.calls);
        cancelled.cancel(false);
        equal(IncomingCall.Abort.CANCELLED, await(call.aborted().toCompletableFuture()));
        eventually("the answer is cancelled", next(socket.answers)::isCancelled);
    }
}
