package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/** Subscribers of each topic. The directory knows only which topics this process has. */
final class Topics {
    /** Membership of one socket in one topic. */
    static final class Subscription {
        /** Time of the first request for it. */
        final long beganAt = Threads.now();
        /** Whether the application has asked for it, and not only a service. */
        boolean isJoined;
        /** Whether somebody has been told that it holds. */
        boolean isAnnounced;
        /** Null unless the application has asked for the members of the topic. */
        Rooms.RoomWatch watch;
        private SwitchboardException refusal;
    }

    private static final class Members {
        private final NavigableMap<Long, Registration> bySerial = new TreeMap<>();
        private long version;
    }

    final Memberships memberships;

    private final Sockets sockets;
    private final Rooms rooms;
    private final Changes changes;
    private final Log log;
    private final int bytesMax;

    private final Map<String, Members> topics = new HashMap<>();
    /** Topics that the directory has confirmed, and that no batch has left since. */
    private final Set<String> confirmed = new HashSet<>();
    private final Map<String, Set<Runnable>> watchers = new HashMap<>();
    private long version;
    private boolean hasWarnedOfPattern;

    Topics(Reactor reactor, Sockets sockets, Rooms rooms, Changes changes, Log log, int bytesMax) {
        this.sockets = sockets;
        this.rooms = rooms;
        this.changes = changes;
        this.log = log;
        this.bytesMax = bytesMax;
        this.memberships = new Memberships(reactor, sockets, changes, log, this::refuse);
    }

    /** Subscribes a socket for the application, which the outage rule applies to. */
    CompletableFuture<Boolean> join(Registration socket, String topic) {
        try {
            Names.checked("topic", topic, 1, bytesMax);
        } catch (IllegalArgumentException error) {
            log.event("topic", "a join is refused: " + error.getMessage());
            return CompletableFuture.failedFuture(error);
        }
        if (!socket.isOpen) {
            return CompletableFuture.completedFuture(false);
        }

        if (!hasWarnedOfPattern && topic.contains("*")) {
            hasWarnedOfPattern = true;
            String effect = "its subscribers get only the pushes to exactly this name";
            log.event("pattern", "the topic \"" + topic + "\" is no pattern: " + effect);
        }

        add(socket, topic).isJoined = true;
        return confirmation(socket, topic, true);
    }

    /** Like {@link #join}, and then watches the members of the topic. */
    CompletableFuture<Boolean> joinWithMembers(Registration socket, String topic, Consumer<List<String>> earlier) {
        boolean wasSubscribed = socket.subscriptions.containsKey(topic);
        return join(socket, topic).thenCompose(isJoined -> {
            if (!isJoined) {
                return CompletableFuture.completedFuture(false);
            }

            return rooms.watch(socket, topic, earlier).whenComplete((isListed, error) -> {
                if (error != null && !wasSubscribed) {
                    leave(socket, topic);
                }
            });
        });
    }

    Subscription add(Registration socket, String topic) {
        Subscription subscription = socket.subscriptions.get(topic);
        if (subscription == null) {
            subscription = new Subscription();
            socket.subscriptions.put(topic, subscription);

            Members members = topics.computeIfAbsent(topic, name -> new Members());
            members.bySerial.put(socket.serial, socket);
            if (members.bySerial.size() == 1) {
                announce(topic);
            }
            memberships.followRules(socket, topic, subscription);
            changed(topic, members);
        }
        return subscription;
    }

    /** Waits until pushes find a subscription that exists. False if it ends first. */
    CompletableFuture<Boolean> confirmation(Registration socket, String topic, boolean yieldsToOutage) {
        Subscription subscription = socket.subscriptions.get(topic);
        return sockets.until(socket, future -> {
            if (subscription.refusal != null) {
                return future.completeExceptionally(subscription.refusal);
            }
            if (socket.subscriptions.get(topic) != subscription) {
                return future.complete(false);
            }

            boolean isFound = confirmed.contains(topic) && socket.isGranted
                    && (subscription.isAnnounced || memberships.allows(socket, topic));
            boolean holds = (isFound || yieldsToOutage && sockets.isOutage()) && sockets.admits(socket);
            if (!holds) {
                return false;
            }

            subscription.isAnnounced = true;
            memberships.followRules(socket, topic, subscription);
            return future.complete(true);
        });
    }

    /** Returns false if the socket had no such subscription. */
    boolean leave(Registration socket, String topic) {
        boolean existed = remove(socket, topic);
        sockets.resume(socket);
        return existed;
    }

    void leaveAll(Registration socket) {
        List.copyOf(socket.subscriptions.keySet()).forEach(topic -> remove(socket, topic));
    }

    private boolean remove(Registration socket, String topic) {
        Subscription subscription = socket.subscriptions.remove(topic);
        if (subscription == null) {
            return false;
        }
        rooms.unwatch(subscription);
        memberships.followRules(socket, topic, subscription);

        Members members = topics.get(topic);
        members.bySerial.remove(socket.serial);
        if (members.bySerial.isEmpty()) {
            topics.remove(topic);
            changes.toggle(topic, Changes.Change.leave(operation("leave", topic), () -> confirmed.remove(topic)));
        }

        changed(topic, members);
        return true;
    }

    /** Joins all topics in a new session. */
    void restart() {
        confirmed.clear();
        memberships.restart();
        topics.keySet().forEach(this::announce);
    }

    private void announce(String topic) {
        changes.toggle(topic, new Changes.Change(operation("join", topic), result -> settle(topic, result)));
    }

    private void settle(String topic, JsonNode result) {
        if (result.has("error")) {
            refuse(topic, SwitchboardException.of(0, result));
            return;
        }

        confirmed.add(topic);
        for (Registration socket : members(topic).values()) {
            // A socket without its grant is told when that comes.
            if (socket.isGranted && socket.subscriptions.get(topic).isAnnounced) {
                sockets.markBehind(socket);
            }
        }
    }

    private void refuse(String topic, SwitchboardException error) {
        List.copyOf(members(topic).values()).forEach(socket -> refuse(socket, topic, error));

        // The directory has nothing to leave, and the next member has to ask again.
        changes.drop(topic);
    }

    private void refuse(Registration socket, String topic, SwitchboardException error) {
        String message = "the cluster refuses the topic " + topic + ": " + error.getMessage();
        log.event("topic", message);

        Subscription subscription = socket.subscriptions.get(topic);
        subscription.refusal = error.reworded(error.code(), message);
        remove(socket, topic);
        if (subscription.isAnnounced) {
            sockets.tell(socket, () -> socket.client.subscriptionsChanged(List.of(topic), false));
        }
    }

    private static ObjectNode operation(String name, String topic) {
        return Json.object().put("op", name).set("topics", Json.array(List.of(topic)));
    }

    private void changed(String topic, Members members) {
        members.version = ++version;
        List.copyOf(watchers.getOrDefault(topic, Set.of())).forEach(Runnable::run);
    }

    /** Runs a task at each change of the subscribers, until {@link #unwatch}. */
    void watch(String topic, Runnable watcher) {
        watchers.computeIfAbsent(topic, name -> new HashSet<>()).add(watcher);
    }

    void unwatch(String topic, Runnable watcher) {
        watchers.computeIfPresent(topic, (name, set) -> {
            set.remove(watcher);
            return set.isEmpty() ? null : set;
        });
    }

    /** Subscribers by serial, as a live view. */
    NavigableMap<Long, Registration> members(String topic) {
        Members members = topics.get(topic);
        return members == null ? Collections.emptyNavigableMap() : members.bySerial;
    }

    long version(String topic) {
        Members members = topics.get(topic);
        return members == null ? 0 : members.version;
    }

    Set<String> names() {
        return topics.keySet();
    }
}
