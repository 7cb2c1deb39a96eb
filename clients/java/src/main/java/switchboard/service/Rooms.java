package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.function.Supplier;

/**
 * Watches on the members of rooms. The carrier decides what a watch gets. This process keeps only
 * the latest mark of each, with which the next carrier continues.
 */
final class Rooms {
    static final String JOINED = "member.joined";

    /** Watch of one subscription. */
    static final class RoomWatch {
        private final Registration socket;
        private final String topic;
        private final Consumer<List<String>> earlier;
        private final CompletableFuture<Boolean> listed = new CompletableFuture<>();
        /** Number of its latest request. */
        private long number;
        /** Null until its list. */
        private String mark;
        /** Whether its queued calls of the application are obsolete. */
        private volatile boolean isOver;

        private RoomWatch(Registration socket, String topic, Consumer<List<String>> earlier) {
            this.socket = socket;
            this.topic = topic;
            this.earlier = earlier;
        }
    }

    private final Sockets sockets;
    private final Supplier<SessionStream> current;
    private final Map<Long, RoomWatch> byNumber = new HashMap<>();
    private long lastNumber;

    Rooms(Sockets sockets, Supplier<SessionStream> current) {
        this.sockets = sockets;
        this.current = current;
    }

    /** Begins a watch in place of the former one of a subscription. False if it ends first. */
    CompletableFuture<Boolean> watch(Registration socket, String topic, Consumer<List<String>> earlier) {
        Topics.Subscription subscription = socket.subscriptions.get(topic);
        if (subscription == null) {
            return CompletableFuture.completedFuture(false);
        }

        unwatch(subscription);
        subscription.watch = new RoomWatch(socket, topic, earlier);
        send(subscription.watch);
        return subscription.watch.listed;
    }

    void unwatch(Topics.Subscription subscription) {
        RoomWatch watch = subscription.watch;
        if (watch == null) {
            return;
        }

        subscription.watch = null;
        watch.isOver = true;
        SessionStream stream = current.get();
        if (byNumber.remove(watch.number) != null && stream != null) {
            stream.unwatch(watch.number);
        }
        watch.listed.complete(false);
    }

    /** Continues all watches on a new stream, with numbers that no earlier stream knows. */
    void renew() {
        List<RoomWatch> watches = List.copyOf(byNumber.values());
        byNumber.clear();
        watches.forEach(this::send);
    }

    void take(JsonNode notice) {
        long upTo = notice.path("up_to").asLong();
        if (upTo > 0) {
            for (RoomWatch watch : byNumber.values()) {
                if (watch.number <= upTo && watch.mark != null) {
                    watch.mark = Json.text(notice, "mark");
                }
            }
        }

        for (JsonNode number : notice.path("watches")) {
            RoomWatch watch = byNumber.get(number.asLong());
            if (notice.has("error")) {
                fail(number.asLong(), SwitchboardException.of(0, notice));
            } else if (watch != null) {
                advance(watch, notice);
            }
        }
    }

    private void send(RoomWatch watch) {
        long number = ++lastNumber;
        watch.number = number;
        byNumber.put(number, watch);

        SessionStream stream = current.get();
        if (stream == null) {
            return;
        }
        ObjectNode request = Json.object().put("watch", number).put("topic", watch.topic)
                .put("user", watch.socket.user).put("mark", watch.mark);
        stream.request("watch", request, (status, body) -> {
            if (status >= 300) {
                fail(number, SwitchboardException.of(status, body));
            }
        });
    }

    private void advance(RoomWatch watch, JsonNode notice) {
        watch.mark = Json.text(notice, "mark");
        if (notice.has("users")) {
            List<String> users = Json.texts(notice.get("users"));
            call(watch, () -> watch.earlier.accept(users));
            watch.listed.complete(true);
        }

        for (JsonNode user : notice.path("later")) {
            tell(watch, JOINED, user.asText());
        }
        if (notice.has("type")) {
            tell(watch, Json.text(notice, "type"), Json.text(notice, "user"));
        }
    }

    private void tell(RoomWatch watch, String type, String user) {
        call(watch, () -> watch.socket.client.member(new MemberEvent(type, watch.topic, user)));
    }

    private void call(RoomWatch watch, Sockets.Callback callback) {
        sockets.tell(watch.socket, () -> {
            if (!watch.isOver) {
                callback.run();
            }
        });
    }

    private void fail(long number, SwitchboardException error) {
        RoomWatch watch = byNumber.remove(number);
        if (watch != null && !watch.listed.completeExceptionally(error)) {
            sockets.tellMissed(watch.socket);
        }
    }
}
