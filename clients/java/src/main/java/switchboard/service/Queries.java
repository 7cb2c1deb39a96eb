package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.LongSupplier;

/** Answers to the questions of the cluster about subscribers. */
final class Queries {
    private static final long TIMEOUT_MS = 1000;

    private static final Comparator<Map.Entry<String, Integer>> LARGEST_FIRST =
            Map.Entry.<String, Integer>comparingByValue().reversed().thenComparing(Map.Entry.comparingByKey());

    private final Reactor reactor;
    private final Sockets sockets;
    private final Topics topics;
    private final LongSupplier revision;

    Queries(Reactor reactor, Sockets sockets, Topics topics, LongSupplier revision) {
        this.reactor = reactor;
        this.sockets = sockets;
        this.topics = topics;
        this.revision = revision;
    }

    /** {@code bytesMax} is the room for the result in a frame. */
    CompletableFuture<ObjectNode> answer(JsonNode query, int bytesMax) {
        return switch (query.path("query").asText()) {
            case "counts" -> CompletableFuture.completedFuture(counts(query));
            case "topics" -> CompletableFuture.completedFuture(largest(query));
            case "members" -> membersWhenChanged(query, bytesMax);
            case "subscribe" -> subscribe(query);
            case "unsubscribe" -> CompletableFuture.completedFuture(unsubscribe(query));
            default -> CompletableFuture.completedFuture(Json.object());
        };
    }

    private ObjectNode counts(JsonNode query) {
        ObjectNode result = Json.object();
        ArrayNode counts = result.putArray("counts");
        query.path("topics").forEach(topic -> counts.add(topics.members(topic.asText()).size()));
        return result;
    }

    private ObjectNode largest(JsonNode query) {
        Map<String, Integer> counts = new HashMap<>();
        if (query.hasNonNull("connections")) {
            for (String id : new HashSet<>(Json.texts(query.get("connections")))) {
                Registration socket = sockets.find(id);
                if (socket != null) {
                    socket.subscriptions.keySet().forEach(topic -> counts.merge(topic, 1, Integer::sum));
                }
            }
        } else {
            topics.names().forEach(topic -> counts.put(topic, topics.members(topic).size()));
        }

        String prefix = query.path("prefix").asText("");
        ObjectNode result = Json.object();
        ArrayNode list = result.putArray("topics");
        counts.entrySet().stream()
                .filter(one -> one.getKey().startsWith(prefix))
                .sorted(LARGEST_FIRST)
                .limit(query.path("limit").asLong())
                .forEach(one -> list.addArray().add(one.getKey()).add(one.getValue()));
        return result;
    }

    private CompletableFuture<ObjectNode> membersWhenChanged(JsonNode query, int bytesMax) {
        String topic = query.path("topic").asText();
        if (query.path("known").asLong(-1) != topics.version(topic)) {
            return CompletableFuture.completedFuture(members(query, bytesMax));
        }

        CompletableFuture<ObjectNode> result = new CompletableFuture<>();
        Reactor.Timer timer = reactor.timer();
        Runnable answer = () -> result.complete(members(query, bytesMax));
        // The timer puts the answer after the whole change, which may be a batch of many.
        Runnable watcher = () -> timer.start(0, answer);

        timer.start(query.path("timeout_ms").asLong(0), answer);
        topics.watch(topic, watcher);
        result.whenComplete((body, error) -> {
            timer.stop();
            topics.unwatch(topic, watcher);
        });
        return result;
    }

    private ObjectNode members(JsonNode query, int bytesMax) {
        String topic = query.path("topic").asText();
        ObjectNode result =
                Json.object().put("count", topics.members(topic).size()).put("version", topics.version(topic));
        ArrayNode page = result.putArray("members");

        Iterator<Registration> rest =
                topics.members(topic).tailMap(query.path("after").asLong(), false).values().iterator();
        long limit = query.path("limit").asLong();
        long bytes = 0;
        // Half a frame leaves room for the member that crosses the line.
        while (rest.hasNext() && page.size() < limit && bytes < bytesMax / 2) {
            Registration socket = rest.next();
            ObjectNode member = page.addObject().put("serial", socket.serial).put("user", socket.user);
            member.<ObjectNode>setAll(socket.options.fields).remove("remote");
            bytes += Names.bytes(Json.write(member)) + 1;
        }
        return result.put("more", rest.hasNext());
    }

    private CompletableFuture<ObjectNode> subscribe(JsonNode query) {
        List<String> names = Json.texts(query.path("topics"));
        long timeoutMs = query.path("timeout_ms").asLong(TIMEOUT_MS);
        List<CompletableFuture<String>> statuses = Json.list(query.path("connections"), id -> {
            Registration socket = sockets.find(id.asText());
            return socket == null ? CompletableFuture.completedFuture("gone") : subscribe(socket, names, timeoutMs);
        });

        return CompletableFuture.allOf(statuses.toArray(CompletableFuture<?>[]::new))
                .thenApply(all -> report(statuses.stream().map(CompletableFuture::join).toList()));
    }

    /** Subscribes a socket to all of these topics, or takes back the ones that it has added. */
    private CompletableFuture<String> subscribe(Registration socket, List<String> names, long timeoutMs) {
        List<String> added =
                names.stream().distinct().filter(topic -> !socket.subscriptions.containsKey(topic)).toList();
        added.forEach(topic -> topics.add(socket, topic));

        List<CompletableFuture<Boolean>> waits =
                names.stream().map(topic -> topics.confirmation(socket, topic, false)).toList();
        Reactor.Timer timer = reactor.timer();
        timer.start(timeoutMs, () -> waits.forEach(wait -> wait.complete(false)));

        return CompletableFuture.allOf(waits.toArray(CompletableFuture<?>[]::new)).handleAsync((all, error) -> {
            timer.stop();
            if (!socket.isOpen) {
                return "gone";
            }
            if (error == null && waits.stream().allMatch(CompletableFuture::join)) {
                tell(socket, added, true);
                return "done";
            }

            for (String topic : added) {
                if (socket.subscriptions.containsKey(topic) && !socket.subscriptions.get(topic).isJoined) {
                    topics.leave(socket, topic);
                }
            }
            sockets.resume(socket);
            return "refused";
        }, reactor::execute);
    }

    private ObjectNode unsubscribe(JsonNode query) {
        return report(Json.list(query.path("connections"), id -> {
            Registration socket = sockets.find(id.asText());
            if (socket == null) {
                return "gone";
            }

            List<String> ended = new ArrayList<>();
            for (String topic : Json.texts(query.path("topics"))) {
                if (topics.leave(socket, topic)) {
                    ended.add(topic);
                }
            }

            tell(socket, List.copyOf(ended), false);
            return "done";
        }));
    }

    private void tell(Registration socket, List<String> names, boolean begins) {
        if (!names.isEmpty()) {
            sockets.tell(socket, () -> socket.client.subscriptionsChanged(names, begins));
        }
    }

    private ObjectNode report(List<String> statuses) {
        return Json.object().put("revision", revision.getAsLong()).set("results", Json.array(statuses));
    }
}
