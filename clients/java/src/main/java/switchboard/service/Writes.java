package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/** Writes of one message to one socket: in the turn of that socket, and only once. */
final class Writes {
    /** Number of remembered writes, as in the gateways of Switchboard. */
    private static final int REMEMBERED_MAX = 65_536;

    /** Status of a write. With {@code acked}, it has a reply as JSON text or a reply error. */
    record Receipt(String status, String reply, String replyError) {
        static final Receipt WRITTEN = new Receipt("written", null, null);
        static final Receipt GONE = new Receipt("gone", null, null);
        static final Receipt FENCED = new Receipt("fenced", null, null);
        static final Receipt SLOW = new Receipt("slow", null, null);
        static final Receipt REFUSED = new Receipt("refused", null, null);
        static final Receipt TIMEOUT = new Receipt("timeout", null, null);
    }

    /** State that all writes of a push share. {@code expiry} completes when its time is over. */
    record Context(String id, boolean isKeyed, long fingerprint, boolean wantsAck, CompletableFuture<Void> expiry) {
        static Context of(JsonNode push, Message message) {
            boolean isKeyed = push.path("keyed").asBoolean();
            long fingerprint = isKeyed ? message.fingerprint() : 0;
            boolean wantsAck = push.path("ack").asText().equals("client");
            return new Context(push.path("id").asText(), isKeyed, fingerprint, wantsAck, new CompletableFuture<>());
        }
    }

    private record Key(String id, long serial) { }

    private record RememberedWrite(long fingerprint, CompletableFuture<Receipt> receipt) { }

    private final Sockets sockets;
    private final Map<Key, RememberedWrite> remembered = new LinkedHashMap<>();

    Writes(Sockets sockets) {
        this.sockets = sockets;
    }

    /** The future completes on any thread, and never fails. {@code socket} may be null. */
    CompletableFuture<Receipt> write(Registration socket, Message message, Context context) {
        if (socket == null) {
            return CompletableFuture.completedFuture(Receipt.GONE);
        }
        if (!sockets.serves(socket)) {
            sockets.skip(socket);
            return CompletableFuture.completedFuture(Receipt.FENCED);
        }

        return once(socket.serial, context, () -> {
            CompletableFuture<Receipt> receipt = new CompletableFuture<>();
            if (!sockets.enqueue(socket, () -> writeNow(socket, message, context, receipt), message.size())) {
                receipt.complete(Receipt.SLOW);
            }
            return receipt;
        });
    }

    /** Starts a write, unless an earlier push with this ID has done so for this serial. */
    CompletableFuture<Receipt> once(long serial, Context context, Supplier<CompletableFuture<Receipt>> write) {
        if (!context.isKeyed) {
            return write.get();
        }

        Key key = new Key(context.id, serial);
        RememberedWrite earlier = remembered.get(key);
        Receipt known = earlier == null ? null : earlier.receipt.getNow(null);
        if (earlier != null && known != Receipt.FENCED && known != Receipt.SLOW) {
            return earlier.fingerprint == context.fingerprint
                    ? earlier.receipt
                    : CompletableFuture.completedFuture(Receipt.REFUSED);
        }

        CompletableFuture<Receipt> receipt = write.get();
        remembered.put(key, new RememberedWrite(context.fingerprint, receipt));
        if (remembered.size() > REMEMBERED_MAX) {
            remembered.remove(remembered.keySet().iterator().next());
        }
        return receipt;
    }

    private void writeNow(Registration socket, Message message, Context context, CompletableFuture<Receipt> receipt) {
        try {
            // The lease may have run out while the message waited.
            if (!sockets.serves(socket)) {
                sockets.skipSoon(socket);
                receipt.complete(socket.isOpen ? Receipt.FENCED : Receipt.GONE);
            } else if (message.from() != null) {
                receipt.complete(socket.client.published(message) ? Receipt.WRITTEN : Receipt.GONE);
            } else if (context.wantsAck && socket.client instanceof Client.WithAcks client) {
                CompletableFuture<?> reply = client.ask(message);
                reply.whenComplete((value, error) ->
                        receipt.complete(error == null ? acked(value) : failed(error, context)));
                context.expiry.thenRunAsync(() -> reply.cancel(false), Threads::callback);
            } else {
                receipt.complete(socket.client.push(message) ? Receipt.WRITTEN : Receipt.GONE);
            }
        } catch (IOException | RuntimeException | Error error) {
            receipt.complete(failed(error, context));
        }
    }

    private static Receipt acked(Object reply) {
        try {
            return new Receipt("acked", reply == null ? null : Json.write(reply), null);
        } catch (IllegalArgumentException error) {
            return new Receipt("acked", null, "invalid");
        }
    }

    private Receipt failed(Throwable error, Context context) {
        if (context.expiry.isDone()) {
            return Receipt.TIMEOUT;
        }

        sockets.report(Cluster.unwrap(error));
        return Receipt.GONE;
    }
}
