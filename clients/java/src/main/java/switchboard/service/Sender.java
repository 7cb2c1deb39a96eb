package switchboard.service;

import java.util.Collection;
import java.util.concurrent.CompletableFuture;

/**
 * Pushes and calls, which both {@link Service} and {@link Registry} send. A future fails with a
 * {@link SwitchboardException} only if the cluster refuses the request itself.
 */
public interface Sender {
    /** Pushes a message. All attempts have the same idempotency key, so it arrives once. */
    CompletableFuture<PushResult> push(Receiver receiver, Push push);

    /**
     * Calls the one connection of a user. A call that may have reached a client is never repeated.
     * Cancelling the future gives the call up, which may have been carried out by then.
     */
    CompletableFuture<CallResult> call(String user, Call call);

    /** Calls one connection, like {@link #call}. */
    CompletableFuture<CallResult> callConnection(String connection, Call call);

    /** Pushes to all connections of a user. */
    default CompletableFuture<PushResult> pushToUser(String user, Push push) {
        return push(Receiver.user(user), push);
    }

    /** Pushes to one connection. */
    default CompletableFuture<PushResult> pushToConnection(String connection, Push push) {
        return push(Receiver.connection(connection), push);
    }

    /** Pushes to the subscribers of a topic. */
    default CompletableFuture<PushResult> pushToTopic(String topic, Push push) {
        return push(Receiver.topic(topic), push);
    }

    /** Pushes once to each subscriber of any of these topics. */
    default CompletableFuture<PushResult> pushToTopics(Collection<String> topics, Push push) {
        return push(Receiver.topics(topics), push);
    }

    /** Pushes to the process that has this session. */
    default CompletableFuture<PushResult> pushToSession(String session, Push push) {
        return push(Receiver.session(session), push);
    }

    /** Pushes to every connection. */
    default CompletableFuture<PushResult> broadcast(Push push) {
        return push(Receiver.all(), push);
    }
}
