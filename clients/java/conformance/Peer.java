import com.fasterxml.jackson.core.json.JsonWriteFeature;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.util.RawValue;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.security.NoSuchAlgorithmException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import switchboard.service.Call;
import switchboard.service.CallResult;
import switchboard.service.Client;
import switchboard.service.HandlerException;
import switchboard.service.IncomingCall;
import switchboard.service.MemberEvent;
import switchboard.service.Message;
import switchboard.service.Policy;
import switchboard.service.Push;
import switchboard.service.PushResult;
import switchboard.service.Receiver;
import switchboard.service.RegisterOptions;
import switchboard.service.Registration;
import switchboard.service.Registry;
import switchboard.service.Status;
import switchboard.service.Trace;

/** One client of the server under test, with the protocol of clients/conformance/README.md. */
final class Peer implements Client.WithCalls {
    private static final ObjectMapper JSON =
            new ObjectMapper().enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS);

    private static final int CODE_NORMAL = 1000;
    private static final int CODE_INVALID = 1008;

    private final Registry registry;
    private final List<String> events;
    private final Wire wire;
    private final Map<String, CompletableFuture<JsonNode>> calls = new ConcurrentHashMap<>();
    private final CompletableFuture<Void> closed = new CompletableFuture<>();
    private Registration registration;
    private volatile boolean isBlocked;

    Peer(Registry registry, List<String> events, Wire wire) {
        this.registry = registry;
        this.events = events;
        this.wire = wire;
    }

    /** Serves the socket until it closes, and is among {@code peers} meanwhile. */
    void serve(Set<Peer> peers) throws IOException, NoSuchAlgorithmException {
        Map<String, String> parameters = wire.accept();
        try {
            registration = registry.register(parameters.get("user"), this, optionsOf(parameters));
        } catch (IllegalArgumentException | IllegalStateException refusal) {
            wire.close(CODE_INVALID, "refused");
            return;
        }

        peers.add(this);
        try {
            registry.mayServe(registration).thenAccept(this::welcome);
            for (byte[] message = wire.read(); message != null; message = wire.read()) {
                handle(JSON.readTree(message));
            }
        } finally {
            closed.complete(null);
            peers.remove(this);
            registry.unregister(registration);
        }

        wire.close(CODE_NORMAL, "");
    }

    private static RegisterOptions optionsOf(Map<String, String> parameters) {
        String max = parameters.get("max");
        Policy policy = switch (parameters.getOrDefault("policy", "multi")) {
            case "newest_wins" -> Policy.newestWins();
            case "oldest_wins" -> Policy.oldestWins();
            default -> max == null ? Policy.multi() : Policy.multi(Integer.parseInt(max));
        };
        return RegisterOptions.of(policy).device(parameters.get("device"));
    }

    private void welcome(boolean mayServe) {
        String connection = registration.connection();
        if (mayServe) {
            queue(frame("welcome").put("pid", ProcessHandle.current().pid())
                    .put("session", connection == null ? null : registry.session()).put("connection", connection));
        }
    }

    private void handle(JsonNode command) {
        if (command.path("do").asText().equals("answer")) {
            answer(command);
            return;
        }

        ObjectNode done = frame("done").set("re", command.get("id"));
        if (command.path("members").asBoolean()) {
            joinWithMembers(command.path("topic").asText(), done);
            return;
        }

        CompletableFuture<?> result;
        try {
            result = start(command, done);
        } catch (RuntimeException error) {
            result = CompletableFuture.failedFuture(error);
        }
        result.whenComplete((value, error) -> queue(error == null
                ? done
                : done.put("error", (error instanceof CompletionException ? error.getCause() : error).getMessage())));
    }

    private void joinWithMembers(String topic, ObjectNode done) {
        registration.joinWithMembers(topic, users -> write(done.putPOJO("users", users))).exceptionally(error -> {
            queue(done.put("error", error.getMessage()));
            return false;
        });
    }

    private CompletableFuture<?> start(JsonNode command, ObjectNode done) {
        return switch (command.path("do").asText()) {
            case "join" -> registry.join(registration, command.path("topic").asText());
            case "leave" -> {
                registry.leave(registration, command.path("topic").asText());
                yield CompletableFuture.completedFuture(null);
            }
            case "push" -> registry.push(receiverOf(command), pushOf(command))
                    .thenAccept(result -> describe(result, done));
            case "call" -> registry.call(command.path("user").asText(), callOf(command))
                    .thenAccept(result -> describe(result, done));
            case "serve" -> registry.mayServe(registration).thenAccept(may -> done.put("may", may));
            case "status" -> {
                describe(registry.status(), done);
                yield CompletableFuture.completedFuture(null);
            }
            case "block" -> {
                isBlocked = true;
                yield CompletableFuture.completedFuture(null);
            }
            default -> throw new IllegalArgumentException("unknown command");
        };
    }

    private static Receiver receiverOf(JsonNode command) {
        if (command.has("user")) {
            return Receiver.user(command.get("user").asText());
        } else if (command.has("connection")) {
            return Receiver.connection(command.get("connection").asText());
        } else if (command.has("topic")) {
            return Receiver.topic(command.get("topic").asText());
        } else if (command.has("session")) {
            return Receiver.session(command.get("session").asText());
        }

        List<String> topics = new ArrayList<>();
        command.path("topics").forEach(topic -> topics.add(topic.asText()));
        return command.has("topics") ? Receiver.topics(topics) : Receiver.all();
    }

    private static Push pushOf(JsonNode command) {
        String base64 = command.path("data_b64").textValue();
        Object data = base64 == null ? command.get("data") : Base64.getDecoder().decode(base64);
        Push push = Push.of(command.path("event").textValue(), data);
        if (!command.has("ack")) {
            return push;
        }
        return push.ack(Push.Ack.CLIENT).timeout(Duration.ofMillis(command.path("timeout_ms").asLong()));
    }

    private static Call callOf(JsonNode command) {
        Call call = Call.of(command.path("event").asText(), command.get("data"))
                .waitFor(Duration.ofMillis(command.path("wait_ms").asLong()));
        JsonNode timeout = command.path("timeout_ms");
        return timeout.isNumber() ? call.timeout(Duration.ofMillis(timeout.asLong())) : call;
    }

    private void describe(Status status, ObjectNode done) {
        ObjectNode fields = JSON.valueToTree(status);
        done.set("status", fields.put("state", status.state().name().toLowerCase(Locale.ROOT)));
        done.set("events", JSON.valueToTree(List.copyOf(events)));
    }

    private static void describe(PushResult result, ObjectNode done) {
        done.put("outcome", result.outcome().name().toLowerCase(Locale.ROOT));
        done.put("replies", result.results().stream().filter(receipt -> receipt.reply() != null).count());
    }

    private static void describe(CallResult result, ObjectNode done) {
        if (result instanceof CallResult.Reply reply) {
            done.put("outcome", "reply").putRawValue("reply", new RawValue(textOf(reply.reply())));
        } else if (result instanceof CallResult.NotSent notSent) {
            done.put("outcome", "not_sent").put("reason", notSent.reason());
        } else if (result instanceof CallResult.Unknown unknown) {
            done.put("outcome", "unknown").put("reason", unknown.reason());
        } else {
            done.put("outcome", "error");
        }
    }

    /** JSON in ASCII, because a lone surrogate has no form in UTF-8. */
    private static String textOf(JsonNode value) {
        try {
            return JSON.writer().with(JsonWriteFeature.ESCAPE_NON_ASCII).writeValueAsString(value);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private void answer(JsonNode command) {
        CompletableFuture<JsonNode> call = calls.remove(command.path("re").asText());
        JsonNode error = command.path("error");
        if (call != null && error.isObject()) {
            call.completeExceptionally(
                    new HandlerException(error.path("code").asText(), error.path("message").asText(),
                            error.get("data")));
        } else if (call != null) {
            call.complete(command.get("data"));
        }
    }

    /** Passes on a push to the session. */
    void tell(Message message) {
        queue(frame("message", message.trace()).put("event", message.event()).set("data", message.data()));
    }

    /** Closes the socket after the writes that wait. */
    void leave(int code) {
        registry.unregister(registration);
        registration.execute(() -> close(code, ""));
    }

    @Override
    public boolean push(Message message) throws IOException {
        return writeMessage("push", message);
    }

    @Override
    public boolean published(Message message) throws IOException {
        return writeMessage("published", message);
    }

    private boolean writeMessage(String type, Message message) throws IOException {
        if (isBlocked) {
            closed.join();
            return false;
        }

        if (message.isBinary()) {
            return wire.write(Wire.BINARY, message.bytes());
        }
        return write(frame(type, message.trace()).put("event", message.event()).put("topic", message.topic())
                .putPOJO("from", message.from())
                .putRawValue("data", new RawValue(message.json())));
    }

    @Override
    public void member(MemberEvent event) {
        write(frame(event.type()).put("topic", event.topic()).put("user", event.user()));
    }

    @Override
    public void missed() {
        write(frame("missed"));
    }

    @Override
    public void close(int code, String reason) {
        try {
            wire.close(code, reason);
        } catch (IOException gone) {
            wire.cut();
        }
    }

    @Override
    public CompletableFuture<?> answerCall(IncomingCall call) {
        CompletableFuture<JsonNode> answer = new CompletableFuture<>();
        calls.put(call.id(), answer);

        write(frame("call", call.trace()).put("id", call.id()).put("event", call.event())
                .putRawValue("data", new RawValue(call.json())));
        call.aborted().thenRun(() -> {
            calls.remove(call.id());
            write(frame("cancel").put("id", call.id()));
        });
        return answer;
    }

    private static ObjectNode frame(String type) {
        return JSON.createObjectNode().put("type", type);
    }

    private static ObjectNode frame(String type, Trace trace) {
        if (trace == null) {
            return frame(type);
        }
        return frame(type).put("traceparent", trace.traceparent()).put("tracestate", trace.tracestate());
    }

    private void queue(ObjectNode frame) {
        registration.execute(() -> write(frame));
    }

    private boolean write(ObjectNode frame) {
        try {
            return wire.write(Wire.TEXT, JSON.writeValueAsString(frame).getBytes(StandardCharsets.UTF_8));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
