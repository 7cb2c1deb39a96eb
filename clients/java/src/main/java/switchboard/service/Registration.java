package switchboard.service;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;

/**
 * Registered socket. As an {@code Executor} it is the queue of that socket: a task runs in order
 * with the methods of the {@link Client}, so your own writes need no lock.
 */
public final class Registration implements Executor {
    final Registry registry;
    final long serial;
    final String user;
    final RegisterOptions options;
    final boolean isExclusive;
    final Client client;
    final SerialQueue queue;
    final long arrivedAt = Threads.now();
    final AtomicBoolean hasMissedQueued = new AtomicBoolean();

    // The lock of the registry guards all changes below. Writers read the volatile fields.
    final Map<String, Topics.Subscription> subscriptions = new HashMap<>();
    /** Whether the application may have confirmed the connection to its client. */
    boolean isServed;
    volatile boolean isOpen = true;
    /** Whether the current session has the grant. */
    volatile boolean isGranted;
    volatile long since;
    volatile String connection;
    volatile Owner owner;

    Registration(Registry registry, long serial, String user, RegisterOptions options, Client client,
            SerialQueue queue) {
        this.registry = registry;
        this.serial = serial;
        this.user = user;
        this.options = options;
        this.isExclusive = options.policy.isExclusive();
        this.client = client;
        this.queue = queue;
    }

    /** User of the socket. */
    public String user() {
        return user;
    }

    /** ID of the connection in the current session, or null while the directory lacks it. */
    public String connection() {
        return connection;
    }

    /** Revision of the latest grant, which is higher for each new owner of a user, or 0. */
    public long since() {
        return since;
    }

    /** After a refusal with {@code conflict}: the connection that has the place. */
    public Optional<Owner> owner() {
        return Optional.ofNullable(owner);
    }

    /** Waits until this process may serve the socket. See {@link Registry#mayServe}. */
    public CompletableFuture<Boolean> mayServe() {
        return registry.mayServe(this);
    }

    /** Waits until the directory has the socket. See {@link Registry#registered}. */
    public CompletableFuture<Boolean> registered() {
        return registry.registered(this);
    }

    /** Subscribes the socket to a topic. See {@link Registry#join}. */
    public CompletableFuture<Boolean> join(String topic) {
        return registry.join(this, topic);
    }

    /** Joins a room, and follows its members. See {@link Registry#joinWithMembers}. */
    public CompletableFuture<Boolean> joinWithMembers(String topic, Consumer<List<String>> earlier) {
        return registry.joinWithMembers(this, topic, earlier);
    }

    /** Ends a subscription. Can be repeated. */
    public void leave(String topic) {
        registry.leave(this, topic);
    }

    /** Unregisters the closed socket, which also leaves its topics. Can be repeated. */
    public void unregister() {
        registry.unregister(this);
    }

    /** Queues a task. If the queue is full, the task is dropped and the socket is closed. */
    @Override
    public void execute(Runnable task) {
        registry.enqueue(this, task);
    }

    /** Name of the device, or an empty text. */
    String device() {
        return options.fields.path("device").asText();
    }

    /** With {@code since}, a later session does not take the user from a newer socket. */
    ObjectNode operation() {
        ObjectNode operation = Json.object().put("op", "register").put("serial", serial).put("user", user);
        operation.<ObjectNode>setAll(options.fields).setAll(options.policy.fields);
        if (Takeovers.isLate(this)) {
            operation.put("policy", "oldest_wins").remove("handover");
        }

        return since > 0 ? operation.put("since", since) : operation;
    }
}
