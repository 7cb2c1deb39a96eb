package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.util.RawValue;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import switchboard.service.Writes.Receipt;

/** Pushes, broadcasts and notices that the cluster delivers: their receivers, and their results. */
final class Deliveries {
    /** Time of a push that names none: 2 s, less the way back. */
    private static final long TIMEOUT_MS = 1900;

    /** Serial under which messages to the process are remembered. No socket has it. */
    private static final long PROCESS = 0;

    /** Upper bound for the result of one connection without its reply. */
    private static final int RESULT_BYTES = 128;

    private final Reactor reactor;
    private final Sockets sockets;
    private final Topics topics;
    private final Writes writes;
    private final Consumer<Message> onMessage;
    private final SerialQueue messages;

    /** {@code onMessage} may be null. */
    Deliveries(Reactor reactor, Sockets sockets, Topics topics, Consumer<Message> onMessage) {
        this.reactor = reactor;
        this.sockets = sockets;
        this.topics = topics;
        this.writes = new Writes(sockets);
        this.onMessage = onMessage;
        this.messages = new SerialQueue(sockets::report);
    }

    /** {@code payload} is that of a binary frame, or null. {@code clock} is that of its stream. */
    CompletableFuture<ObjectNode> deliver(JsonNode body, byte[] payload, Trace trace, RemoteClock clock, int bytesMax) {
        Message message = messageOf(body, payload, trace);
        return switch (body.path("kind").asText()) {
            case "connections" -> push(body, message, Writes.Context.of(body, message), bytesMax);
            case "topic", "topics", "all" -> broadcast(body, message, Writes.Context.of(body, message), clock);
            case "session" -> toProcess(body, message, Writes.Context.of(body, message));
            case "release" -> {
                sockets.release(body);
                yield noResult();
            }
            case "missed" -> {
                tellMissed(body);
                yield noResult();
            }
            default -> noResult();
        };
    }

    private static CompletableFuture<ObjectNode> noResult() {
        return CompletableFuture.completedFuture(Json.object());
    }

    private static Message messageOf(JsonNode body, byte[] payload, Trace trace) {
        byte[] bytes =
                body.hasNonNull("data_b64") ? Base64.getDecoder().decode(body.get("data_b64").asText()) : payload;

        JsonNode from = body.path("from");
        Message.Publisher publisher =
                from.isObject() ? new Message.Publisher(Json.text(from, "user"), Json.text(from, "connection")) : null;

        String json = bytes == null ? body.path("data").asText("null") : null;
        return new Message(Json.text(body, "event"), null, publisher, json, bytes, trace);
    }

    private void tellMissed(JsonNode notice) {
        Set<Registration> behind = new HashSet<>(notice.path("all").asBoolean() ? sockets.all() : List.of());
        notice.path("connections").forEach(id -> behind.add(sockets.find(id.asText())));
        notice.path("topics").forEach(topic -> behind.addAll(topics.members(topic.asText()).values()));

        behind.stream().filter(Objects::nonNull).forEach(sockets::tellMissed);
    }

    private CompletableFuture<ObjectNode> push(JsonNode body, Message message, Writes.Context context, int bytesMax) {
        List<String> ids = Json.texts(body.path("connections"));
        List<CompletableFuture<Receipt>> started =
                ids.stream().map(id -> writes.write(sockets.find(id), message, context)).toList();

        return collect(body, context, started).thenApply(receipts -> {
            ObjectNode answer = Json.object();
            ArrayNode results = answer.putArray("results");
            long room = bytesMax - (long) RESULT_BYTES * ids.size();

            for (int index = 0; index < ids.size(); index++) {
                Receipt receipt = receipts.get(index);
                ObjectNode result =
                        results.addObject().put("connection", ids.get(index)).put("status", receipt.status());
                if (receipt.reply() != null && Names.bytes(receipt.reply()) <= room) {
                    room -= Names.bytes(receipt.reply());
                    result.putRawValue("reply", new RawValue(receipt.reply()));
                } else if (receipt.reply() != null || receipt.replyError() != null) {
                    result.put("reply_error", Objects.requireNonNullElse(receipt.replyError(), "too_large"));
                }
            }
            return answer;
        });
    }

    private CompletableFuture<ObjectNode> broadcast(JsonNode body, Message message, Writes.Context context,
            RemoteClock clock) {
        Map<Registration, Message> receivers = receivers(body, message, clock.local(body.path("cutoff")));
        Set<String> devices = new HashSet<>(Json.texts(body.path("devices")));
        if (!devices.isEmpty()) {
            receivers.keySet().removeIf(socket -> !devices.contains(socket.device()));
        }

        int meant = receivers.size();
        body.path("except").forEach(id -> receivers.remove(sockets.find(id.asText())));

        List<CompletableFuture<Receipt>> started = new ArrayList<>();
        receivers.forEach((socket, copy) -> started.add(writes.write(socket, copy, context)));
        int excepted = meant - started.size();
        return collect(body, context, started).thenApply(receipts -> tally(receipts).put("excepted", excepted));
    }

    /** Each receiver once, with the message under the first topic that it had at the cutoff. */
    private Map<Registration, Message> receivers(JsonNode body, Message message, long cutoff) {
        boolean isOnTime = Threads.now() <= cutoff;
        Map<Registration, Message> receivers = new LinkedHashMap<>();
        if (body.path("all").asBoolean()) {
            for (Registration socket : sockets.all()) {
                if (isOnTime || socket.arrivedAt <= cutoff) {
                    receivers.put(socket, message);
                }
            }
        }

        List<String> names =
                body.hasNonNull("topic") ? List.of(body.get("topic").asText()) : Json.texts(body.path("topics"));
        for (String topic : names) {
            Message copy = message.under(topic);
            for (Registration socket : topics.members(topic).values()) {
                if (isOnTime || socket.subscriptions.get(topic).beganAt <= cutoff) {
                    receivers.putIfAbsent(socket, copy);
                }
            }
        }
        return receivers;
    }

    private CompletableFuture<ObjectNode> toProcess(JsonNode body, Message message, Writes.Context context) {
        CompletableFuture<Receipt> started = writes.once(PROCESS, context, () -> {
            CompletableFuture<Receipt> receipt = new CompletableFuture<>();
            Runnable pass = () -> {
                try {
                    onMessage.accept(message);
                    receipt.complete(Receipt.WRITTEN);
                } finally {
                    receipt.complete(Receipt.GONE);
                }
            };

            if (onMessage == null) {
                receipt.complete(Receipt.SLOW);
            } else if (!messages.offer(pass, message.size())) {
                sockets.droppedWrites.increment();
                receipt.complete(Receipt.SLOW);
            }
            return receipt;
        });

        return collect(body, context, List.of(started)).thenApply(Deliveries::tally);
    }

    private static ObjectNode tally(List<Receipt> receipts) {
        long acked = receipts.stream().filter(receipt -> receipt.status().equals("acked")).count();
        long delivered = acked + receipts.stream().filter(Receipt.WRITTEN::equals).count();
        return Json.object().put("delivered", delivered).put("acked", acked).put("failed", receipts.size() - delivered);
    }

    /** Receipts when all writes have ended, or when the time of the push is over. */
    private CompletableFuture<List<Receipt>> collect(JsonNode body, Writes.Context context,
            List<CompletableFuture<Receipt>> started) {
        if (body.path("ack").asText().equals("none") || body.hasNonNull("rate_per_s")) {
            return CompletableFuture.completedFuture(receipts(started, Receipt.WRITTEN));
        }

        CompletableFuture<List<Receipt>> result = new CompletableFuture<>();
        Reactor.Timer timer = reactor.timer();
        timer.start(body.path("timeout_ms").asLong(TIMEOUT_MS), () -> {
            result.complete(receipts(started, Receipt.TIMEOUT));
            context.expiry().complete(null);
        });

        CompletableFuture.allOf(started.toArray(CompletableFuture<?>[]::new)).thenRunAsync(() -> {
            timer.stop();
            result.complete(receipts(started, Receipt.TIMEOUT));
        }, reactor::execute);
        return result;
    }

    private static List<Receipt> receipts(List<CompletableFuture<Receipt>> started, Receipt unfinished) {
        return started.stream().map(write -> write.getNow(unfinished)).toList();
    }
}
