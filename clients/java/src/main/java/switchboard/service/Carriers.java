package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.ArrayDeque;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;

/** Streams of a session: the current one, the search for the next one, and those that retire. */
final class Carriers implements SessionStream.Listener {
    /** Times for the WebSocket and the {@code attach} in the first round, and on spare streams. */
    static final long OPEN_MS = 1000;
    private static final long ATTACH_MS = 2000;

    /** Time after the end of an attempt at which the HTTP client ends its handshake. */
    private static final long HANDSHAKE_GRACE_MS = 2000;

    /** Wait for DNS before the replacement of a stream, for which a session may have 250 ms. */
    private static final long LOOKUP_MS = 30;

    private static final long PAUSE_MS_FIRST = 100;

    /** Rounds after which the pause grows no further while the session may live: 0.4 s. */
    private static final int EAGER_ROUNDS = 3;

    /** Pause after a round in which every address has refused the key. */
    private static final long KEY_PAUSE_MS = 3000;

    private static final Set<Integer> KEY_REFUSALS = Set.of(401, 403);

    /** Session that the streams carry. */
    interface Owner {
        ObjectNode attachment(SessionStream stream);

        /** Whether the directory may still have the session. */
        boolean mayLive();

        /** A stream has become the current one. {@code sentAt} is the time of its request. */
        void attached(JsonNode response, long sentAt);

        CompletableFuture<ObjectNode> handleRequest(JsonNode frame, byte[] payload, RemoteClock clock, int bytesMax);

        void takeMembers(JsonNode notice);

        void closed(SessionStream stream, int code, String reason);

        /** No stream is left, and every address has failed. */
        void unreachable(String causes);
    }

    private record Failure(int code, String reason) { }

    private final Reactor reactor;
    private final Log log;
    private final Cluster cluster;
    private final String description;
    private final long leaseMs;
    private final Owner owner;
    private final Reactor.Timer pause;
    private final Reactor.Timer openTimer;
    private final Reactor.Timer attachTimer;
    private final SpareHandshakes spares;
    /** Streams in the order of their opening. */
    private final Set<SessionStream> open = new LinkedHashSet<>();
    /** Failed attempts since the last attachment. */
    private final Map<Endpoint, Failure> failures = new LinkedHashMap<>();
    /** Endpoints that this round has not tried yet. */
    private final Queue<Endpoint> untried = new ArrayDeque<>();

    /** Endpoints of the latest round. */
    private List<Endpoint> turn = List.of();
    private Endpoint lastTried;
    private SessionStream current;
    /** Main stream of the current attempt. */
    private SessionStream candidate;
    /** Stream with an open {@code attach}: the candidate, or a spare one. */
    private SessionStream attaching;
    private boolean isWanted;
    private boolean isClosed;
    private boolean isLookingUp;
    /** Rounds since the last good sync. A carrier that attaches and then fails counts, too. */
    private int rounds;

    Carriers(Reactor reactor, Log log, Cluster cluster, String description, long leaseMs, Owner owner) {
        this.reactor = reactor;
        this.log = log;
        this.cluster = cluster;
        this.description = description;
        this.leaseMs = leaseMs;
        this.owner = owner;
        this.pause = reactor.timer();
        this.openTimer = reactor.timer();
        this.attachTimer = reactor.timer();
        this.spares = new SpareHandshakes(reactor, cluster.endpoints, this::isUrgent, this::openSpare);
    }

    /** Stream for requests, or null. */
    SessionStream current() {
        return current == null || current.isFenced ? null : current;
    }

    /** Looks for another carrier. The current one stays in use meanwhile. */
    void seek() {
        isWanted = true;
        if (isClosed || candidate != null || attaching != null || isLookingUp || pause.isRunning()) {
            return;
        }

        if (!untried.isEmpty()) {
            attempt();
        } else if (rounds == 0) {
            lookUp();
        } else {
            pause.start(pauseMs(), this::lookUp);
        }
    }

    private long pauseMs() {
        if (haveAllFailed() && failures.values().stream().allMatch(one -> KEY_REFUSALS.contains(one.code))) {
            return KEY_PAUSE_MS;
        }

        int counted = isUrgent() ? Math.min(rounds, EAGER_ROUNDS) : rounds;
        return Attempts.backoff(PAUSE_MS_FIRST, counted - 1);
    }

    /** Whether a pause endangers the session. A drained carrier serves it for any time. */
    private boolean isUrgent() {
        boolean isOnlyMoving = current() != null && current.isMoving && !current.isSilent();
        return owner.mayLive() && !isOnlyMoving;
    }

    private boolean haveAllFailed() {
        return failures.keySet().containsAll(turn);
    }

    /**
     * Ends the search after a good sync. An {@code attach} that has left goes on, because it may
     * have fenced the current stream already.
     *
     * @return false if the search goes on, because the carrier has asked for a move
     */
    boolean confirm() {
        if (current.isMoving) {
            return false;
        }

        isWanted = false;
        rounds = 0;
        untried.clear();
        failures.clear();
        pause.stop();

        if (candidate != null && candidate != attaching) {
            candidate.close(0, "not needed");
        }
        return true;
    }

    /** Ends the search for good. An attachment after the end would open a new session. */
    void retire() {
        isClosed = true;
        isWanted = false;
        pause.stop();
        if (candidate != null) {
            candidate.close(0, "the registry is closed");
        }
        if (attaching != null) {
            attaching.close(0, "the registry is closed");
        }
    }

    void close() {
        retire();
        List.copyOf(open).forEach(stream -> stream.close(0, "the registry is closed"));
    }

    private void lookUp() {
        CompletableFuture<Void> lookup = cluster.endpoints.refresh(rounds > 0);
        if (lookup.isDone()) {
            beginRound();
            return;
        }

        if (rounds == 0 && owner.mayLive()) {
            Threads.completeAfter(LOOKUP_MS, lookup);
        }
        isLookingUp = true;
        lookup.thenRunAsync(this::beginRound, reactor::execute);
    }

    private void beginRound() {
        isLookingUp = false;
        if (isClosed || !isWanted) {
            return;
        }

        turn = cluster.endpoints.forStream(lastTried);
        if (rounds == 0 && current != null && turn.get(0) == current.endpoint) {
            Collections.rotate(turn, -1);
        }

        rounds++;
        untried.addAll(turn);
        failures.keySet().retainAll(turn);
        attempt();
    }

    private void attempt() {
        lastTried = untried.remove();
        SessionStream stream = new SessionStream(reactor, log, lastTried, this);
        candidate = stream;
        open.add(stream);

        long withinMs = attemptTimeoutMs(OPEN_MS);
        try {
            stream.open(description, withinMs + HANDSHAKE_GRACE_MS);
        } finally {
            // The time starts here, because the first opening loads many classes.
            openTimer.expect(withinMs, () -> stream.close(0, "no WebSocket within " + withinMs + " ms"));
        }
        spares.start(stream.endpoint);
    }

    private SessionStream openSpare(Endpoint endpoint) {
        SessionStream stream = new SessionStream(reactor, log, endpoint, this);
        stream.open(description, OPEN_MS);
        open.add(stream);
        return stream;
    }

    /** Time that doubles with each round. Otherwise a slow cluster would finish no attempt. */
    private long attemptTimeoutMs(long ms) {
        int round = Math.max(0, rounds - 1);
        return Math.min(ms << Math.min(round, Integer.SIZE), leaseMs);
    }

    @Override
    public void helloReceived(SessionStream stream) {
        if (stream == candidate) {
            openTimer.stop();
        }
        spares.forget(stream);
        spares.stop();

        if (attaching == null) {
            attach(stream);
        }
    }

    private void attach(SessionStream stream) {
        attaching = stream;
        long sentAt = Threads.now();
        stream.request("attach", owner.attachment(stream), (status, body) -> {
            if (status == 200) {
                adopt(stream);
                owner.attached(body, sentAt);
            } else {
                stream.refuse(status, body, true);
            }
        });

        long withinMs = stream == candidate ? attemptTimeoutMs(ATTACH_MS) : ATTACH_MS;
        attachTimer.expect(withinMs, () -> stream.close(0, "no response to the attach within " + withinMs + " ms"));
    }

    private void adopt(SessionStream stream) {
        SessionStream old = current;
        attachTimer.stop();
        failures.clear();
        current = stream;
        attaching = null;
        isWanted = false;

        if (candidate != null && candidate != stream) {
            candidate.close(0, "not needed");
        }
        candidate = null;

        if (old != null && old.isSilent()) {
            needsReplacement(old);
        }
        if (stream.isMoving) {
            seek();
        }
    }

    @Override
    public CompletableFuture<ObjectNode> handleRequest(JsonNode frame, byte[] payload, RemoteClock clock,
            int bytesMax) {
        return owner.handleRequest(frame, payload, clock, bytesMax);
    }

    @Override
    public void takeMembers(JsonNode notice) {
        owner.takeMembers(notice);
    }

    @Override
    public void needsReplacement(SessionStream stream) {
        if (stream == current) {
            seek();
        } else if (stream.isSilent()) {
            stream.close(0, "the carrier is silent");
        }
    }

    @Override
    public void cutOver(SessionStream stream) {
        for (SessionStream earlier : open.stream().takeWhile(one -> one != stream).toList()) {
            earlier.close(0, "a later stream has taken over");
        }
    }

    @Override
    public void closed(SessionStream stream, int code, String reason) {
        open.remove(stream);
        spares.forget(stream);

        boolean wasAttaching = stream == attaching;
        if (wasAttaching) {
            attaching = null;
            attachTimer.stop();
        }

        if (stream == current) {
            current = null;
            isWanted = true;
            // The long pause of a move counts on this stream.
            if (stream.isMoving && pause.isRunning()) {
                pause.start(0, this::lookUp);
            }
        } else if (stream == candidate) {
            // While there is a candidate, the close of a spare stream starts no attempt.
            spares.stop();
            candidate = null;
            openTimer.stop();
            if (isWanted) {
                failed(stream.endpoint, new Failure(code, reason));
            }
        } else if (wasAttaching && candidate != null) {
            resumeCandidate();
        }

        owner.closed(stream, code, reason);
        if (isWanted) {
            seek();
        }
    }

    /** Goes on after a spare stream, or a quick gateway that refuses would hide a slow one. */
    private void resumeCandidate() {
        if (openTimer.isRunning()) {
            spares.start(candidate.endpoint);
        } else {
            attach(candidate);
        }
    }

    /** Logs when every address has failed, and again only for other kinds of refusal. */
    private void failed(Endpoint endpoint, Failure failure) {
        failures.put(endpoint, failure);
        if (failure.code == 0) {
            cluster.endpoints.avoid(endpoint);
        }
        if (!haveAllFailed()) {
            return;
        }

        String causes = failures.entrySet().stream().map(one -> one.getKey() + ": " + one.getValue().reason)
                .collect(Collectors.joining("; "));
        int lasting =
                failures.values().stream().mapToInt(Failure::code).filter(code -> code / 100 == 4).min().orElse(0);
        log.lastingFault("attach " + lasting, "no gateway takes the session, and the registry keeps trying: " + causes);

        if (current() == null) {
            owner.unreachable(causes);
        }
    }
}
