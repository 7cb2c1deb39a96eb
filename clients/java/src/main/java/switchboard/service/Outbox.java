package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.HashSet;
import java.util.NavigableMap;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import java.util.stream.Stream;

/** Pushes of the process: in order, bounded, and sent again after a change of the carrier. */
final class Outbox {
    /** Limits of the pushes that wait for a stream, or for room on it. */
    private static final int WAITING_MAX = 10_000;
    private static final long WAITING_BYTES_MAX = 32 << 20;

    /** Size of the open pushes at which further ones wait. */
    private static final long OPEN_BYTES_MAX = 8 << 20;

    /** Pause after a carrier that wants to be left has failed a push. */
    private static final long RETRY_MS = 100;

    /** Push on its way. The constructor needs no lock, and does the encoding. */
    static final class Outgoing {
        final CompletableFuture<PushResult> result = new CompletableFuture<>();
        private final Receiver receiver;
        /** Time of the application's request for all attempts, or null without a cutoff. */
        private final Long began;
        private final String key;
        private final String body;
        private final byte[] payload;
        private final long payloadBytes;
        private final long bytes;
        private final long deadlineMs;
        private long number;
        /** Whether an earlier attempt may have delivered the message. */
        private boolean lost;

        Outgoing(Receiver receiver, Push push, Cluster cluster) {
            this.receiver = receiver;
            began = receiver.hasCutoff() ? Threads.uptime() : null;
            key = push.keyOrRandom();
            body = Json.write(push.fields().<ObjectNode>setAll(receiver.field).put("idempotency_key", key));
            payload = push.bytes;
            payloadBytes = push.payloadBytes();
            bytes = Names.bytes(body) + (payload == null ? 0L : payload.length);
            deadlineMs = push.deadlineMs(cluster) + push.timeoutMs();
        }
    }

    private final Reactor reactor;
    private final Log log;
    private final LostPushes losses;
    private final Supplier<SessionStream> current;
    private final Reactor.Timer pause;
    private final NavigableMap<Long, Outgoing> waiting = new TreeMap<>();
    /** Pushes without a response. All of them are on {@code carrier}, which keeps their order. */
    private final Set<Outgoing> open = new HashSet<>();
    private SessionStream carrier;
    private long waitingBytes;
    private long openBytes;
    private long number;

    Outbox(Reactor reactor, Log log, Cluster cluster, Supplier<SessionStream> current) {
        this.reactor = reactor;
        this.log = log;
        this.losses = new LostPushes(reactor, log, cluster);
        this.current = current;
        this.pause = reactor.timer();
    }

    void add(Outgoing push) {
        if (push.bytes > WAITING_BYTES_MAX) {
            refuse(push, tooLarge(push.bytes, carrier == null ? WAITING_BYTES_MAX : carrier.limits().pushBytesMax()));
            return;
        }
        if (waiting.size() >= WAITING_MAX || waitingBytes + push.bytes > WAITING_BYTES_MAX) {
            String why = "the queue of pushes is full, with " + waiting.size() + " pushes of " + waitingBytes
                    + " bytes";
            giveUp(push, why);
            return;
        }

        Reactor.Timer deadline = reactor.timer();
        deadline.start(push.deadlineMs, () -> giveUp(push, "no result within " + push.deadlineMs + " ms"));
        push.result.whenComplete((result, error) -> deadline.stop());

        push.number = ++number;
        enqueue(push);
        flush();
    }

    /** Sends waiting pushes as far as the current stream has room. */
    void flush() {
        SessionStream stream = current.get();
        if (stream == null || stream.isSilent() || pause.isRunning() || stream != carrier && !open.isEmpty()) {
            return;
        }

        carrier = stream;
        SessionStream.Limits limits = stream.limits();
        while (!waiting.isEmpty() && open.size() < limits.pushesMax() && openBytes < OPEN_BYTES_MAX) {
            Outgoing push = waiting.pollFirstEntry().getValue();
            waitingBytes -= push.bytes;

            if (push.payloadBytes > limits.pushBytesMax()) {
                refuse(push, tooLarge(push.payloadBytes, limits.pushBytesMax()));
            } else if (push.bytes > limits.frameBytesMax() - SessionStream.ENVELOPE_BYTES) {
                refuse(push, tooLarge(push.bytes, limits.frameBytesMax() - SessionStream.ENVELOPE_BYTES));
            } else {
                open.add(push);
                openBytes += push.bytes;
                stream.push(push.began, push.body, push.payload, (status, body) -> settle(push, status, body));
            }
        }
    }

    /** Takes back the open pushes of a closed stream, which may or may not have arrived. */
    void closed(SessionStream stream) {
        if (stream == carrier) {
            for (Outgoing push : open) {
                push.lost = true;
                enqueue(push);
            }

            open.clear();
            openBytes = 0;
            flush();
        }
    }

    /** Number of the pushes without a result. */
    int count() {
        return waiting.size() + (int) unsettled().count();
    }

    long bytes() {
        return waitingBytes + unsettled().mapToLong(push -> push.bytes).sum();
    }

    private Stream<Outgoing> unsettled() {
        return open.stream().filter(push -> !push.result.isDone());
    }

    /** Completes when all present pushes have their results. */
    CompletableFuture<Void> drained() {
        return CompletableFuture.allOf(all().stream().map(push -> push.result).toArray(CompletableFuture<?>[]::new));
    }

    /** Gives all pushes up. Completes when their receivers are told, or can't be. */
    CompletableFuture<Void> close() {
        all().forEach(push -> giveUp(push, "the registry is closed"));
        closed(carrier);
        return losses.close();
    }

    private Set<Outgoing> all() {
        Set<Outgoing> all = new HashSet<>(open);
        all.addAll(waiting.values());
        return all;
    }

    private void enqueue(Outgoing push) {
        if (push.result.isDone()) {
            losses.add(push.receiver, new SwitchboardException(SwitchboardException.UNKNOWN, "no result in time"));
            return;
        }

        waiting.put(push.number, push);
        waitingBytes += push.bytes;
    }

    private void settle(Outgoing push, int status, JsonNode body) {
        // The close has reported the pushes that were still open.
        if (!open.remove(push)) {
            return;
        }
        openBytes -= push.bytes;

        if (status / 100 == 2) {
            push.result.complete(PushResult.of(body, push.key, push.lost));
        } else {
            failed(push, SwitchboardException.of(status, body));
        }
        flush();
    }

    /** A repetition would let later pushes overtake, so only the fault of a carrier causes one. */
    private void failed(Outgoing push, SwitchboardException error) {
        boolean isLeft = carrier.isMoving || carrier != current.get();
        if (isLeft && error.isTransient() || error.status() == 410) {
            push.lost |= error.code().equals(SwitchboardException.UNKNOWN);
            enqueue(push);
            pause.start(RETRY_MS, this::flush);
        } else {
            refuse(push, error);
        }
    }

    private void refuse(Outgoing push, SwitchboardException error) {
        if (!open.contains(push)) {
            losses.add(push.receiver, error);
        }

        PushResult result = PushResult.of(error, push.key, push.lost);
        if (result.outcome() == PushResult.Outcome.REFUSED) {
            log.event("push " + error.code(), "a push is refused with " + error.code() + ": " + error.getMessage());
            push.result.completeExceptionally(error);
        } else {
            push.result.complete(result);
        }
    }

    /** An open push keeps its place on the stream until the carrier responds. */
    private void giveUp(Outgoing push, String why) {
        if (waiting.remove(push.number) != null) {
            waitingBytes -= push.bytes;
        }

        String code = open.contains(push) ? SwitchboardException.UNKNOWN : SwitchboardException.UNAVAILABLE;
        refuse(push, new SwitchboardException(code, why));
    }

    private static SwitchboardException tooLarge(long bytes, long max) {
        return new SwitchboardException("too_large", "the payload is too large: " + bytes + " bytes; at most " + max);
    }
}
