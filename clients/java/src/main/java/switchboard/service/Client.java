package switchboard.service;

import java.io.IOException;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/**
 * Socket of your server.
 *
 * <p>The registry calls the methods of one client in order and one at a time, so they may block.
 * Only {@link #close} can run beside the others, because it has to end a blocked write. An
 * {@code IOException} says that the socket is closed, and is not logged.
 */
public interface Client {
    /** Writes a message of a service. Returns false if the socket is closed. */
    boolean push(Message message) throws IOException;

    /**
     * Like {@link #push}, for a message that a client of a gateway has published, with any event
     * and data. By default the socket gets no such message.
     */
    default boolean published(Message message) throws IOException {
        return true;
    }

    /** Tells the client that it may have missed pushes, and should load its state again. */
    void missed() throws IOException;

    /** Closes a socket that was refused, replaced, disconnected, or too slow. */
    void close(int code, String reason) throws IOException;

    /** Reports subscriptions that have begun or ended without a {@code join} or {@code leave}. */
    default void subscriptionsChanged(List<String> topics, boolean begins) throws IOException { }

    /** Reports an arrival or a departure in a room of {@link Registry#joinWithMembers}. */
    default void member(MemberEvent event) throws IOException { }

    /** Client that acknowledges messages. For others, {@code Ack.CLIENT} is never reached. */
    interface WithAcks extends Client {
        /**
         * Writes a message. The future has the reply, or null, when the client has acknowledged the
         * message. The registry cancels the future when the time of the push is over.
         */
        CompletableFuture<?> ask(Message message) throws IOException;
    }

    /** Client that takes calls. Calls to others are refused with {@code no_calls}. */
    interface WithCalls extends Client {
        /**
         * Writes a call, and returns before the answer comes. The future has the reply, or fails
         * with a {@link HandlerException}. The registry cancels it if the call is aborted.
         */
        CompletableFuture<?> answerCall(IncomingCall call) throws IOException;
    }
}
