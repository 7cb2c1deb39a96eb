package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;

/**
 * Session of one process in the directory. One request at a time sends all changes and renews the
 * lease. A failed request is sent again, so no change is lost, and none takes effect twice.
 */
final class Session implements Carriers.Owner {
    /** Pause after an error, and while a user waits for another server. */
    private static final long RETRY_MS = 100;

    /** Time without results after which users with the policy {@code multi} are served anyway. */
    private static final long OUTAGE_MS = 3000;

    /** Time at the end for the last pushes, and then again for leaving the directory. */
    private static final long CLOSING_MS = 2000;

    private static final int CODE_KEY_REVOKED = 4401;
    private static final int CODE_SESSION_OVER = 4410;

    private enum State { NEW, RUNNING, CLOSING, CLOSED }

    final Reactor reactor;
    final Sockets sockets;
    final Topics topics;
    final Outbox outbox;
    final CompletableFuture<Void> ready = new CompletableFuture<>();

    private final Log log = new Log();
    private final Cluster cluster;
    private final ObjectNode identity;
    private final long leaseMs;
    private final Long reattachMs;
    private final Runnable onDrain;
    private final Changes changes = new Changes(this::wake);
    private final Carriers carriers;
    private final Rooms rooms;
    private final Deliveries deliveries;
    private final OpenCalls calls;
    private final Queries queries;
    private final Health health;
    private final Reactor.Timer leaseEnd;
    private final Reactor.Timer nextSync;
    private final Reactor.Timer lateSync;
    private final Reactor.Timer outage;
    private final Reactor.Timer closing;
    private final CompletableFuture<Void> ended = new CompletableFuture<>();

    private State state = State.NEW;
    /** Stream on which a sync waits for its response. */
    private SessionStream syncing;
    /** Notices of lost pushes, which the close waits for. */
    private CompletableFuture<Void> lastNotices;
    /** Whether the next sync is a renewal, which a change may bring forward. */
    private boolean isIdle;
    private String lastFault = "no response";
    private long attachments;
    private long reconnects;
    private long renewedAt;
    private long revision;
    private volatile boolean isDraining;

    Session(Registry.Builder settings, Cluster cluster) {
        this.cluster = cluster;
        leaseMs = settings.leaseMs;
        reattachMs = settings.reattachMs;
        onDrain = settings.onDrain;
        identity = Json.object().put("gateway", settings.nameOrDefault()).put("nonce", UUID.randomUUID().toString())
                .put("lease_ms", leaseMs);
        if (settings.url != null) {
            identity.put("url", settings.url);
        }

        reactor = new Reactor(log);
        sockets = new Sockets(reactor, log, changes, this::granted, this::forget);
        // A key can select an app, so only the cluster knows whether the lower limit applies.
        boolean mayHaveApp = settings.app != null || settings.key != null;
        int topicBytesMax = mayHaveApp ? Names.APP_TOPIC_BYTES_MAX : Names.NAME_BYTES_MAX;
        carriers = new Carriers(reactor, log, cluster, Description.of(settings.application), leaseMs, this);
        rooms = new Rooms(sockets, carriers::current);
        topics = new Topics(reactor, sockets, rooms, changes, log, topicBytesMax);
        outbox = new Outbox(reactor, log, cluster, carriers::current);
        deliveries = new Deliveries(reactor, sockets, topics, settings.onMessage);
        calls = new OpenCalls(reactor, sockets, settings.callsMax);
        queries = new Queries(reactor, sockets, topics, () -> revision);
        health = new Health(settings, log);

        leaseEnd = reactor.timer();
        nextSync = reactor.timer();
        lateSync = reactor.timer();
        outage = reactor.timer();
        closing = reactor.timer();
    }

    /** Starts at the first use. Returns false after {@link #close}. */
    boolean start() {
        if (state == State.NEW) {
            state = State.RUNNING;
            reactor.execute(() -> {
                carriers.seek();
                expectResults();
            });
        }
        return state == State.RUNNING;
    }

    boolean isDraining() {
        return isDraining;
    }

    Status status() {
        // After a pause of the process, the timer may be late.
        checkLease();

        SessionStream stream = carriers.current();
        return new Status(health.state(), health.state() == Status.State.CONNECTED, sockets.session(),
                stream == null ? null : stream.gateway(), health.error(), sockets.count(), changes.count(),
                outbox.count(), outbox.bytes(), sockets.queuedWrites(), reconnects, sockets.droppedWrites.sum());
    }

    private void checkLease() {
        if (health.state() == Status.State.CONNECTED && !sockets.hasLease()) {
            health.lost("the lease has lapsed: " + lastFault);
        }
    }

    private void extendLease(long until) {
        checkLease();
        sockets.serveUntil(until);

        if (sockets.hasLease() && state == State.RUNNING) {
            health.connected();
            leaseEnd.start(until - Threads.now(), this::checkLease);
        }
    }

    private void loseLease(String cause) {
        sockets.serveUntil(Long.MIN_VALUE);
        health.lost(cause);
    }

    @Override
    public void unreachable(String causes) {
        health.lost("no gateway takes the session: " + causes);
    }

    private void granted(Registration socket) {
        topics.memberships.followRules(socket);
    }

    private void forget(Registration socket) {
        topics.leaveAll(socket);
        calls.disconnect(socket);
    }

    @Override
    public ObjectNode attachment(SessionStream stream) {
        ObjectNode body = identity.deepCopy()
                .put("attachment", ++attachments)
                .put("kinds", true)
                // The JDK hides the own end of a WebSocket.
                .put("socket", stream.endpoint.api.stream("").getAuthority())
                .put("reattach_ms", reattachMs);
        if (sockets.session() != null) {
            body.put("session", sockets.session());
        }
        return body;
    }

    @Override
    public boolean mayLive() {
        return sockets.session() != null && Threads.now() < renewedAt + leaseMs;
    }

    @Override
    public void attached(JsonNode response, long sentAt) {
        if (sockets.session() != null) {
            reconnects++;
        }

        String id = response.path("session").asText();
        if (!id.equals(sockets.session())) {
            restart(id);
        }
        rooms.renew();
        renewed(response, sentAt);
        ready.complete(null);

        syncing = null;
        sync();
        outbox.flush();
    }

    @Override
    public void takeMembers(JsonNode notice) {
        rooms.take(notice);
    }

    /** Topics come first, so that a client that gets {@code missed} misses nothing afterwards. */
    private void restart(String id) {
        if (sockets.session() != null) {
            long sinceRenewalMs = Threads.now() - renewedAt;
            log.lastingFault("session", "the session " + sockets.session() + " has ended, " + sinceRenewalMs
                    + " ms after the last renewal of its lease of " + leaseMs
                    + " ms: this process was blocked, paused or cut off. All sockets are registered again");
        }

        changes.reset();
        topics.restart();
        sockets.restart(id);
        calls.disconnectAll();
    }

    private void wake() {
        if (isIdle) {
            isIdle = false;
            nextSync.start(0, this::sync);
        }
    }

    private void sync() {
        SessionStream stream = carriers.current();
        isIdle = false;
        nextSync.stop();
        expectResults();
        if (stream == null || stream == syncing || state == State.CLOSED) {
            return;
        }

        ObjectNode body = Json.object();
        changes.writeBatch(body);
        List<Long> pending = sockets.pending();
        ArrayNode serials = body.putArray("pending");
        pending.forEach(serials::add);
        if (topics.memberships.needsRules()) {
            body.put("member_rules", true);
        }

        long sentAt = Threads.now();
        syncing = stream;
        lateSync.expect(leaseMs / 4, carriers::seek);
        stream.sync(body, (status, response) -> {
            // After a change of the carrier, the new stream repeats the batch and gets its results.
            if (syncing == stream) {
                syncing = null;
                lateSync.stop();
                responded(stream, status, response, pending, sentAt);
            }
        });
    }

    private void responded(SessionStream stream, int status, JsonNode response, List<Long> pending, long sentAt) {
        boolean hasResults = status == 200 && !response.hasNonNull("error");
        if (hasResults) {
            outage.stop();
            sockets.setOutage(false);
            changes.settle(response.path("results"));
        }

        if (status == 200) {
            for (int index = 0; index < pending.size(); index++) {
                sockets.grant(pending.get(index), response.path("granted").path(index));
            }
            renewed(response, sentAt);
        }

        if (hasResults) {
            succeeded(stream, response.path("renew_every_ms").asLong());
        } else {
            failed(stream, status, response);
        }
    }

    private void renewed(JsonNode response, long sentAt) {
        acceptKey();
        renewedAt = sentAt;
        sockets.answered();
        topics.memberships.noteRules(response.path("member_rules"));
        revision = response.path("revision").asLong(revision);
        response.path("requests").forEach(sockets::release);
        extendLease(sentAt + response.path("serve_ms").asLong());

        boolean wasDraining = isDraining;
        isDraining = response.path("draining").asBoolean();
        if (isDraining && !wasDraining) {
            Threads.callback(() -> sockets.guard(onDrain::run));
        }

        sockets.resume();
    }

    /** Restarts the time of an outage, or waiting sockets would be served before their results. */
    private void acceptKey() {
        if (sockets.isKeyRefused()) {
            sockets.setKeyRefused(false);
            sockets.setOutage(false);
            outage.stop();
            expectResults();
        }
    }

    private void succeeded(SessionStream stream, long renewEveryMs) {
        lastFault = "no response";
        if (carriers.confirm() && log.hasLastingFault()) {
            log.recovery("the session " + sockets.session() + " is connected again, through " + stream.endpoint);
        }

        outbox.flush();
        topics.memberships.advance();
        if (changes.isEmpty() && !topics.memberships.needsSync()) {
            isIdle = true;
            nextSync.start(sockets.pending().isEmpty() ? renewEveryMs : RETRY_MS, this::sync);
        } else {
            sync();
        }
    }

    private void failed(SessionStream stream, int status, JsonNode response) {
        lastFault = stream.endpoint + ": " + SessionStream.describe(status, response);
        if ((status == 400 || status == 413) && changes.splitBatch(response)) {
            log.event("batch", "a batch of changes is refused, and is sent in parts: " + lastFault);
            sockets.resume();
            sync();
            return;
        }

        if (status == 410) {
            loseLease(lastFault);
        }
        stream.isFenced |= status == 410 || status == 412;

        nextSync.start(RETRY_MS, this::sync);
        carriers.seek();
    }

    private void expectResults() {
        if (outage.isRunning() || sockets.isOutage() || state != State.RUNNING) {
            return;
        }

        outage.expect(OUTAGE_MS, () -> {
            if (!log.hasLastingFault()) {
                log.lastingFault("outage", "the cluster has confirmed nothing for " + OUTAGE_MS + " ms: " + lastFault);
            }
            sockets.setOutage(true);
            sockets.resume();
        });
    }

    @Override
    public CompletableFuture<ObjectNode> handleRequest(JsonNode frame, byte[] payload, RemoteClock clock,
            int bytesMax) {
        JsonNode body = frame.path("body");
        return switch (frame.path("type").asText()) {
            case "deliver" -> deliver(body, payload, Trace.of(frame), clock, bytesMax);
            case "query" -> queries.answer(body, bytesMax);
            default -> CompletableFuture.completedFuture(Json.object());
        };
    }

    private CompletableFuture<ObjectNode> deliver(JsonNode body, byte[] payload, Trace trace, RemoteClock clock,
            int bytesMax) {
        boolean isCall = body.path("kind").asText().equals("call");
        return isCall ? calls.pass(body, trace, bytesMax) : deliveries.deliver(body, payload, trace, clock, bytesMax);
    }

    @Override
    public void closed(SessionStream stream, int code, String reason) {
        if (code == CODE_KEY_REVOKED || stream.isKeyRefused) {
            sockets.setKeyRefused(true);
        }
        if (code == CODE_KEY_REVOKED) {
            String cause = "the cluster has ended the session: " + reason;
            loseLease(cause);
            log.lastingFault("key", cause);
        }

        if (stream == syncing) {
            syncing = null;
            lateSync.stop();
        }
        if (carriers.current() == null) {
            lastFault = stream.endpoint + ": " + reason;
            expectResults();
        }

        outbox.closed(stream);
        if (state == State.CLOSED && code == CODE_SESSION_OVER && carriers.current() == null) {
            finish();
        }
    }

    /** Stops serving everybody, sends the last pushes, and leaves the directory. */
    CompletableFuture<Void> close() {
        if (state == State.NEW || state == State.RUNNING) {
            state = State.CLOSING;
            health.close();
            sockets.all().forEach(socket -> sockets.unregister(socket, null));
            outage.stop();
            ready.completeExceptionally(new IllegalStateException("the registry is closed"));

            closing.start(CLOSING_MS, this::end);
            outbox.drained().whenCompleteAsync((all, error) -> end(), reactor::execute);
        }
        return ended;
    }

    private void end() {
        if (state == State.CLOSED) {
            return;
        }

        state = State.CLOSED;
        carriers.retire();
        lastNotices = outbox.close();
        closing.start(CLOSING_MS, () -> {
            log.event("end", "the end of the session is not confirmed, so its users may stay online for a lease");
            finish();
        });

        SessionStream stream = carriers.current();
        if (stream != null && !stream.isSilent()) {
            stream.request("end", Json.object().put("fenced", true), (status, response) -> {
                if (status == 204 || status == 410) {
                    finish();
                } else {
                    endByRequest();
                }
            });
        } else if (sockets.session() != null) {
            endByRequest();
        } else {
            finish();
        }
    }

    /** Tries all gateways. The cluster would take a stream that merely closes for a crash. */
    private void endByRequest() {
        ObjectNode body = Json.object().put("nonce", identity.path("nonce").asText()).put("fenced", true);
        Cluster.Request request =
                new Cluster.Request("DELETE", "/v1/sessions/" + sockets.session(), Json.write(body), true);
        new RepeatedRequest<>(cluster, request, CLOSING_MS, 0, (answer, lost) -> true, error -> false).start()
                .thenRunAsync(this::finish, reactor::execute);
    }

    private void finish() {
        List.of(closing, leaseEnd, nextSync, lateSync).forEach(Reactor.Timer::stop);
        carriers.close();
        lastNotices.whenComplete((all, error) -> {
            cluster.close();
            ended.complete(null);
        });
    }
}
