package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;

/**
 * Memberships of users in the topics that a member rule covers, and the report that the directory
 * has them all. The directory learns only of the first subscribed socket of a user, and the last.
 */
final class Memberships {
    /** Subscriptions to visit for each sync, after a change of the rules. */
    private static final int SLICE_VISITS = 5000;

    /** Operations to queue for each such sync. The other half of a batch is for new sockets. */
    private static final int SLICE_OPERATIONS = Changes.BATCH_MAX / 2;

    /** Time between two attempts while the app is at its limit. */
    private static final long RETRY_MS = 3000;

    /** Subject of the report in the queue of changes. */
    private static final Object REPORT = new Object();

    /** Action that fails and ends a new subscription. */
    interface Refuser {
        void refuse(Registration socket, String topic, SwitchboardException error);
    }

    /** Ordered, so that a map stays quick with names whose hash codes collide. */
    private record Key(String topic, String user) implements Comparable<Key> {
        @Override
        public int compareTo(Key other) {
            int byTopic = topic.compareTo(other.topic);
            return byTopic != 0 ? byTopic : user.compareTo(other.user);
        }

        ObjectNode operation(String name) {
            return Json.object().put("op", name).put("topic", topic).put("user", user);
        }
    }

    private final Sockets sockets;
    private final Changes changes;
    private final Log log;
    private final Refuser refuser;
    private final Reactor.Timer retryTimer;

    /** Granted sockets of each membership. */
    private final Map<Key, Set<Registration>> holders = new HashMap<>();
    /** Memberships that the directory has confirmed, and that no batch has left since. */
    private final Set<Key> confirmed = new HashSet<>();
    /** Memberships that wait for another attempt. */
    private final Set<Key> refused = new LinkedHashSet<>();
    /** Announced, covered subscriptions that the lists of the directory lack. */
    private final Set<Topics.Subscription> unlisted = new HashSet<>();
    /** Sockets whose subscriptions may still follow earlier rules. */
    private final Queue<Registration> unvisited = new ArrayDeque<>();

    private Coverage coverage = new Coverage();
    /** Version of the latest queued report. */
    private long reported;
    /** Whether a retry has succeeded, so that more are due. */
    private boolean hasRoom;

    Memberships(Reactor reactor, Sockets sockets, Changes changes, Log log, Refuser refuser) {
        this.sockets = sockets;
        this.changes = changes;
        this.log = log;
        this.refuser = refuser;
        this.retryTimer = reactor.timer();
    }

    /** Starts over in a new session, whose queue of changes is empty. */
    void restart() {
        retryTimer.stop();

        holders.clear();
        confirmed.clear();
        refused.clear();
        unlisted.clear();
        unvisited.clear();

        coverage = new Coverage();
        reported = 0;
        hasRoom = false;
    }

    void noteRules(JsonNode rules) {
        if (coverage.adopt(rules)) {
            unvisited.clear();
            unvisited.addAll(sockets.all());
        }
    }

    boolean needsRules() {
        return coverage.isStale();
    }

    /** Whether the next sync is due even without changes. */
    boolean needsSync() {
        return needsRules() || !unvisited.isEmpty();
    }

    /** Whether a new subscription may be confirmed. Rules that are still unknown may cover it. */
    boolean allows(Registration socket, String topic) {
        return !needsRules() && (!coverage.covers(topic) || isListed(socket, topic));
    }

    private boolean isListed(Registration socket, String topic) {
        return socket.isGranted && confirmed.contains(new Key(topic, socket.user));
    }

    void followRules(Registration socket) {
        if (coverage.version() > 0) {
            socket.subscriptions.forEach((topic, subscription) -> followRules(socket, topic, subscription));
        }
    }

    /** Runs after each change of a subscription, of its grant, or of the rules. */
    void followRules(Registration socket, String topic, Topics.Subscription subscription) {
        if (coverage.version() == 0) {
            return;
        }

        Key key = new Key(topic, socket.user);
        boolean isCovered = socket.subscriptions.get(topic) == subscription && coverage.covers(topic);
        if (isCovered && socket.isGranted) {
            hold(key, socket, subscription);
        } else {
            release(key, socket);
        }

        if (isCovered && subscription.isAnnounced && !isListed(socket, topic)) {
            unlisted.add(subscription);
        } else if (unlisted.remove(subscription)) {
            report();
        }
    }

    private void hold(Key key, Registration socket, Topics.Subscription subscription) {
        boolean isFirst = !holders.containsKey(key);
        holders.computeIfAbsent(key, absent -> new HashSet<>(2)).add(socket);

        if (isFirst) {
            join(key, false);
        } else if (!subscription.isAnnounced && refused.remove(key)) {
            // A new subscription needs an answer now.
            join(key, true);
        }
    }

    private void release(Key key, Registration socket) {
        Set<Registration> holding = holders.get(key);
        if (holding == null) {
            return;
        }

        holding.remove(socket);
        if (holding.isEmpty()) {
            holders.remove(key);
            if (!refused.remove(key)) {
                ObjectNode leave = key.operation("leave_member");
                changes.toggle(key, Changes.Change.leave(leave, () -> confirmed.remove(key)));
            }
        }
    }

    private void join(Key key, boolean isRetry) {
        changes.toggle(key, new Changes.Change(key.operation("join_member"), result -> {
            if (result.has("error")) {
                refuse(key, SwitchboardException.of(0, result));
            } else {
                confirm(key);
                hasRoom |= isRetry;
            }
        }));
    }

    private void confirm(Key key) {
        confirmed.add(key);
        for (Registration socket : holders.getOrDefault(key, Set.of())) {
            unlisted.remove(socket.subscriptions.get(key.topic));
        }
    }

    /** Ends the new subscriptions. Announced ones stay, and make the lists incomplete. */
    private void refuse(Key key, SwitchboardException error) {
        hasRoom = false;
        if (!holders.containsKey(key)) {
            // The directory has nothing to leave, and the next socket has to ask again.
            changes.drop(key);
            return;
        }

        refused.add(key);
        for (Registration socket : List.copyOf(holders.get(key))) {
            if (socket.subscriptions.get(key.topic).isAnnounced) {
                log.event("member", "the lists of members are incomplete, and the registry keeps trying: topic "
                        + key.topic + ": " + error.getMessage());
            } else {
                refuser.refuse(socket, key.topic, error);
            }
        }
    }

    /** Queues one slice of the outstanding work. */
    void advance() {
        visitSockets();
        report();

        if (hasRoom) {
            hasRoom = false;
            retry(SLICE_OPERATIONS);
        }
        if (!refused.isEmpty() && !retryTimer.isRunning()) {
            retryTimer.start(RETRY_MS, () -> retry(1));
        }
    }

    private void visitSockets() {
        int changesMax = changes.count() + SLICE_OPERATIONS;
        int visits = 0;
        while (!unvisited.isEmpty() && visits < SLICE_VISITS && changes.count() < changesMax) {
            // The socket stays in the queue meanwhile, which holds the report back.
            Registration socket = unvisited.element();
            followRules(socket);
            unvisited.remove();
            visits += 1 + socket.subscriptions.size();
        }
    }

    /**
     * A report does not wait for new subscriptions, whose own confirmation waits for the directory.
     * So a busy server reports, too.
     */
    private void report() {
        long version = reported;
        if (!refused.isEmpty()) {
            version = 0;
        } else if (unvisited.isEmpty() && unlisted.isEmpty()) {
            version = coverage.version();
        }

        if (version != reported) {
            reported = version;
            ObjectNode operation = Json.object().put("op", "members_reported").put("version", version);
            changes.drop(REPORT);
            changes.toggle(REPORT, new Changes.Change(operation, result -> { }));
        }
    }

    private void retry(int count) {
        for (Key key : refused.stream().limit(count).toList()) {
            refused.remove(key);
            join(key, true);
        }
    }
}
