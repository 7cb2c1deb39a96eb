package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.LongAdder;
import java.util.function.Consumer;
import java.util.function.Predicate;

/** Registered sockets of one process, and the rules for when it may serve them. */
final class Sockets {
    private static final int CODE_TRY_AGAIN = 1013;
    private static final int CODE_REFUSED = 4004;
    private static final int CODE_CONNECTION_LIMIT = 4105;
    private static final int CODE_SLOW = 4130;
    private static final int REASON_BYTES_MAX = 123;

    /** Reason for watches and the history. It is null for a client that has left by itself. */
    enum EndReason { KICKED, SUPERSEDED, SLOW_CONSUMER, DRAINED }

    /** Call of a method of a client. */
    interface Callback {
        void run() throws IOException;
    }

    /** Check that completes a future and returns true, or returns false to go on waiting. */
    private record Waiter(CompletableFuture<Boolean> future, Predicate<CompletableFuture<Boolean>> settles) { }

    /** Deliveries that found a full queue, or no lease. Needs no lock. */
    final LongAdder droppedWrites = new LongAdder();

    private final Reactor reactor;
    private final Log log;
    private final Changes changes;
    private final Consumer<Registration> onGranted;
    private final Consumer<Registration> onClosed;

    private final Map<Long, Registration> open = new LinkedHashMap<>();
    private final Takeovers takeovers = new Takeovers(open.values());
    /** Serials that wait for another server to release their user. */
    private final Set<Long> pending = new LinkedHashSet<>();
    private final Map<Registration, List<Waiter>> waiters = new LinkedHashMap<>();
    /** Sockets that get one {@code missed} after a response, when they may be served. */
    private final Set<Registration> behind = new LinkedHashSet<>();
    private long serial;
    private boolean isOutage;
    /** Whether the latest answer of the cluster was a refusal of the key. Bans are then unknown. */
    private boolean isKeyRefused;
    private volatile String session;
    private volatile long serveUntil = Long.MIN_VALUE;

    Sockets(Reactor reactor, Log log, Changes changes, Consumer<Registration> onGranted,
            Consumer<Registration> onClosed) {
        this.reactor = reactor;
        this.log = log;
        this.changes = changes;
        this.onGranted = onGranted;
        this.onClosed = onClosed;
    }

    Registration register(Registry registry, String user, Client client, RegisterOptions options) {
        SerialQueue queue = new SerialQueue(this::report);
        Registration socket = new Registration(registry, ++serial, user, options, client, queue);
        open.put(socket.serial, socket);
        announce(socket);
        return socket;
    }

    void unregister(Registration socket, EndReason reason) {
        if (!open.remove(socket.serial, socket)) {
            return;
        }

        socket.isOpen = false;
        pending.remove(socket.serial);
        behind.remove(socket);

        ObjectNode operation = Json.object().put("op", "unregister").put("serial", socket.serial);
        if (reason != null) {
            operation.put("reason", reason.name().toLowerCase(Locale.ROOT));
        }
        changes.toggle(socket.serial, new Changes.Change(operation, result -> { }));

        onClosed.accept(socket);
        resume(socket);
    }

    /** Stops serving a socket, and then closes it. */
    void evict(Registration socket, int code, String reason, EndReason endReason) {
        if (socket != null && socket.isOpen) {
            unregister(socket, endReason);
            Threads.callback(() -> guard(() -> socket.client.close(code, Names.truncated(reason, REASON_BYTES_MAX))));
        }
    }

    void release(JsonNode request) {
        Registration socket = find(request.path("connection").asText());
        int code = request.path("code").asInt();
        EndReason endReason = code == CODE_REFUSED ? EndReason.SUPERSEDED : EndReason.KICKED;
        evict(socket, code, request.path("reason").asText(""), endReason);
    }

    /** Registers all open sockets in a new session. */
    void restart(String id) {
        session = id;
        pending.clear();
        for (Registration socket : open.values()) {
            socket.isGranted = false;
            socket.connection = null;
            announce(socket);
        }
    }

    private void announce(Registration socket) {
        changes.toggle(socket.serial, new Changes.Change(socket::operation, () -> takeovers.awaitsAnswer(socket),
                () -> makeRoom(socket), result -> settle(socket, result)));
    }

    /** Frees the place of a late takeover, as far as sockets of this process have it. */
    private void makeRoom(Registration socket) {
        if (!Takeovers.isLate(socket)) {
            return;
        }

        for (Registration older : takeovers.supersededBy(socket)) {
            evict(older, CODE_REFUSED, "", EndReason.SUPERSEDED);
            changes.take(older.serial);
        }
    }

    private void settle(Registration socket, JsonNode result) {
        JsonNode error = result.path("error");
        if (!socket.isOpen) {
            return;
        }

        if (error.isObject()) {
            socket.owner = error.hasNonNull("owner") ? Owner.of(error.get("owner")) : null;
            String reason = error.path("code").asText();
            // A late takeover may have been the newest socket.
            boolean isInDoubt = reason.equals("conflict") && Takeovers.isTakeover(socket);
            int code = error.path("temporary").asBoolean() || isInDoubt ? CODE_TRY_AGAIN : CODE_REFUSED;
            evict(socket, reason.equals("connection_limit") ? CODE_CONNECTION_LIMIT : code, reason, null);
            return;
        }

        socket.connection = Json.text(result, "connection");
        pending.add(socket.serial);
        grant(socket.serial, result.path("granted"));
    }

    /** Notes the grant of a waiting socket, if {@code revision} is a number. */
    void grant(long number, JsonNode revision) {
        if (revision.isNumber() && pending.remove(number)) {
            Registration socket = open.get(number);
            // Between two sessions, and before the first grant, no push was sent here.
            if (socket.isServed) {
                behind.add(socket);
            }

            socket.since = revision.asLong();
            socket.isServed = true;
            socket.isGranted = true;
            onGranted.accept(socket);
        }
    }

    List<Long> pending() {
        return pending.stream().limit(Changes.BATCH_MAX).toList();
    }

    int count() {
        return open.size();
    }

    long queuedWrites() {
        return open.values().stream().mapToLong(socket -> socket.queue.payloads()).sum();
    }

    List<Registration> all() {
        return new ArrayList<>(open.values());
    }

    /** Socket with this connection ID, which is the number of the session and the serial. */
    Registration find(String id) {
        int dash = id.lastIndexOf('-');
        int digits = dash - "c-".length();
        if (session == null || session.length() != dash || !id.regionMatches(2, session, 2, digits)) {
            return null;
        }

        try {
            return open.get(Long.parseLong(id, dash + 1, id.length(), 10));
        } catch (NumberFormatException foreign) {
            return null;
        }
    }

    String session() {
        return session;
    }

    void serveUntil(long time) {
        serveUntil = time;
    }

    boolean hasLease() {
        return Threads.now() < serveUntil;
    }

    /** Notes a response of the cluster. */
    void answered() {
        takeovers.answered();
    }

    void setOutage(boolean value) {
        isOutage = value;
    }

    boolean isOutage() {
        return isOutage;
    }

    void setKeyRefused(boolean value) {
        isKeyRefused = value;
    }

    boolean isKeyRefused() {
        return isKeyRefused;
    }

    /** Whether a write may start now. Needs no lock. */
    boolean serves(Registration socket) {
        return socket.isOpen && (!socket.isExclusive || isRegistered(socket));
    }

    /** The lease is read first: a new session withdraws all grants before it sets its lease. */
    boolean isRegistered(Registration socket) {
        return hasLease() && socket.isGranted;
    }

    /** Whether the application may confirm the socket now. A true result is remembered. */
    boolean admits(Registration socket) {
        if (isKeyRefused && socket.since == 0) {
            return false;
        }

        boolean admits = serves(socket) && (socket.isServed || isOutage);
        socket.isServed |= admits;
        return admits;
    }

    /** Waits until a check completes the future. The result is false if the socket closes first. */
    CompletableFuture<Boolean> until(Registration socket, Predicate<CompletableFuture<Boolean>> settles) {
        Waiter waiter = new Waiter(new CompletableFuture<>(), settles);
        if (!settles(socket, waiter)) {
            waiters.computeIfAbsent(socket, key -> new ArrayList<>()).add(waiter);
        }
        return waiter.future;
    }

    void markBehind(Registration socket) {
        behind.add(socket);
    }

    /**
     * Notes that a push has passed a socket by for lack of a lease. A socket without a grant gets
     * its notice with that grant.
     */
    void skip(Registration socket) {
        if (socket.isOpen) {
            droppedWrites.increment();
        }

        if (serves(socket)) {
            tellMissed(socket);
        } else if (socket.isOpen && socket.isGranted) {
            behind.add(socket);
        }
    }

    /** The same without the lock. */
    void skipSoon(Registration socket) {
        reactor.execute(() -> skip(socket));
    }

    /** Acts on a change of the state: tells the sockets that are behind, and checks all waits. */
    void resume() {
        List<Registration> sockets = behind.stream().filter(this::serves).toList();
        sockets.forEach(behind::remove);
        sockets.forEach(this::tellMissed);

        List.copyOf(waiters.keySet()).forEach(this::resume);
    }

    void resume(Registration socket) {
        List<Waiter> waiting = waiters.remove(socket);
        if (waiting != null) {
            waiting.removeIf(waiter -> settles(socket, waiter));
            if (!waiting.isEmpty()) {
                waiters.put(socket, waiting);
            }
        }
    }

    private static boolean settles(Registration socket, Waiter waiter) {
        if (!socket.isOpen) {
            waiter.future.complete(false);
        }
        return waiter.future.isDone() || waiter.settles.test(waiter.future);
    }

    /** A notice that has not started yet also covers a later loss. */
    void tellMissed(Registration socket) {
        if (socket.hasMissedQueued.compareAndSet(false, true)) {
            tell(socket, () -> {
                socket.hasMissedQueued.set(false);
                socket.client.missed();
            });
        }
    }

    /** Calls a method of the client in its turn, unless the socket is closed by then. */
    void tell(Registration socket, Callback callback) {
        enqueue(socket, () -> {
            if (socket.isOpen) {
                guard(callback);
            }
        }, 0);
    }

    /** Queues a task, or closes a socket whose queue is full. Needs no lock. */
    boolean enqueue(Registration socket, Runnable task, int bytes) {
        if (socket.queue.offer(task, bytes)) {
            return true;
        }

        droppedWrites.increment();
        log.event("slow", "a socket of the user " + socket.user + " is closed, because its queue of writes is full");
        reactor.execute(() -> evict(socket, CODE_SLOW, "slow_consumer", EndReason.SLOW_CONSUMER));
        return false;
    }

    /** Logs a failure of the application. That of a closed socket is no fault. */
    void report(Throwable error) {
        if (!(error instanceof IOException || error instanceof UncheckedIOException)) {
            log.failure("a callback of the application", error);
        }
    }

    void guard(Callback callback) {
        try {
            callback.run();
        } catch (IOException | RuntimeException error) {
            report(error);
        }
    }
}
