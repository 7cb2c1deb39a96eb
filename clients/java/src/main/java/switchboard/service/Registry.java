package switchboard.service;

import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.function.Predicate;

/**
 * Registry of the users and topics of a WebSocket server of your own. It holds one session in the
 * directory, on one outgoing WebSocket to any gateway, from its first use until {@link #close}.
 *
 * <p>All methods are thread-safe, and only {@code close} blocks. Futures and callbacks run in a
 * pool of the library, so your code can block in them without holding up the session.
 */
public final class Registry implements Sender, AutoCloseable {
    private final Cluster cluster;
    private final Session session;

    /** Settings of a registry. */
    public static final class Builder extends ClusterSettings<Builder> {
        private static final int HOST_BYTES_MAX = 64;
        private static final int URL_BYTES_MAX = 4096;

        String application;
        String url;
        long leaseMs = 10_000;
        Long reattachMs;
        int callsMax = 10_000;
        Runnable onDrain = () -> { };
        Consumer<SwitchboardException> onClusterLost = error -> { };
        Runnable onClusterRegained = () -> { };
        Consumer<Message> onMessage;
        private String name;

        private Builder(String... apis) {
            super(apis);
        }

        @Override
        Builder self() {
            return this;
        }

        /**
         * Name under which operators see all processes of this program. The default, also for null,
         * is {@code OTEL_SERVICE_NAME}, or the package of the class that builds the registry.
         */
        public Builder application(String value) {
            application = value;
            return this;
        }

        /** Unique name of this process. The default is host, process ID and a random part. */
        public Builder name(String value) {
            name = Names.checked("name", value, 1, Names.NAME_BYTES_MAX);
            return this;
        }

        /** URL for clients, which other servers get as that of an {@link Owner}. */
        public Builder url(String value) {
            url = Names.checked("url", value, 1, URL_BYTES_MAX);
            return this;
        }

        /** Time after which a silent process leaves the directory: 3 to 60 s, by default 10 s. */
        public Builder lease(Duration value) {
            leaseMs = Names.millis("lease", value, 3000, 60_000);
            return this;
        }

        /**
         * Time from a closed session stream to the end of the session: by default 250 ms if an
         * address in {@code apis} is that of the gateway itself, and otherwise the lease.
         */
        public Builder reattach(Duration value) {
            reattachMs = Names.millis("reattach", value, 0, 60_000);
            return this;
        }

        /** Maximum open calls to all sockets. The default is 10,000. */
        public Builder callsMax(int value) {
            if (value < 1) {
                throw new IllegalArgumentException("callsMax: at least 1");
            }
            callsMax = value;
            return this;
        }

        /** Action when an operator drains this process. It should close all sockets with 1012. */
        public Builder onDrain(Runnable action) {
            onDrain = Objects.requireNonNull(action, "onDrain");
            return this;
        }

        /**
         * Listener for the loss of the cluster: the stream has ended and every address has failed,
         * or the lease has lapsed. The registry keeps trying.
         */
        public Builder onClusterLost(Consumer<SwitchboardException> listener) {
            onClusterLost = Objects.requireNonNull(listener, "onClusterLost");
            return this;
        }

        /** Action at the end of each such loss. The two alternate, and run one at a time. */
        public Builder onClusterRegained(Runnable action) {
            onClusterRegained = Objects.requireNonNull(action, "onClusterRegained");
            return this;
        }

        /** Listener for pushes to the session. It gets them in order, one at a time. */
        public Builder onMessage(Consumer<Message> listener) {
            onMessage = Objects.requireNonNull(listener, "onMessage");
            return this;
        }

        /** Registry with these settings. It connects at its first use. */
        public Registry build() {
            return new Registry(this);
        }

        String nameOrDefault() {
            if (name != null) {
                return name;
            }

            String random = UUID.randomUUID().toString().substring(0, 8);
            String host = Names.truncated(Description.host().orElse("java"), HOST_BYTES_MAX);
            return host + "-" + ProcessHandle.current().pid() + "-" + random;
        }
    }

    private Registry(Builder settings) {
        cluster = new Cluster(settings);
        session = new Session(settings, cluster);
    }

    /** Settings with the API URLs of some gateways. A text can have several, with commas. */
    public static Builder builder(String... apis) {
        return new Builder(apis);
    }

    /** Starts the registry. The future waits for the first session, however long that takes. */
    public CompletableFuture<Void> ready() {
        synchronized (session.reactor) {
            session.start();
            return Threads.handOver(session.ready);
        }
    }

    /** ID of the latest session, or null before the first one. */
    public String session() {
        return session.sockets.session();
    }

    /** State and counters. This method asks no other process, and does not start the registry. */
    public Status status() {
        synchronized (session.reactor) {
            return session.status();
        }
    }

    /** Whether an operator drains this process, which then should accept no clients. */
    public boolean isDraining() {
        return session.isDraining();
    }

    /** Registers the user of a new socket, with up to 16 connections for that user. */
    public Registration register(String user, Client client) {
        return register(user, client, RegisterOptions.of(Policy.multi()));
    }

    /**
     * Registers the user of a new socket. The client can get its first callback before this method
     * has returned.
     *
     * @throws IllegalArgumentException if the user is not 1 to 255 bytes without control characters
     * @throws IllegalStateException if the registry is closed
     */
    public Registration register(String user, Client client, RegisterOptions options) {
        Names.checked("user", user, 1, Names.USER_BYTES_MAX);
        Objects.requireNonNull(client, "client");
        Objects.requireNonNull(options, "options");

        synchronized (session.reactor) {
            if (!session.start()) {
                throw new IllegalStateException("the registry is closed");
            }
            return session.sockets.register(this, user, client, options);
        }
    }

    /** Unregisters a closed socket, which also leaves its topics. Can be repeated. */
    public void unregister(Registration registration) {
        synchronized (session.reactor) {
            Sockets.EndReason reason = session.isDraining() ? Sockets.EndReason.DRAINED : null;
            session.sockets.unregister(own(registration), reason);
        }
    }

    /**
     * Waits until every later push finds the socket, and this process may serve its user. Call it
     * before you greet a client, and before you handle each of its messages.
     *
     * <p>If the cluster decides nothing for 3 s, a user with the policy {@code multi} is served
     * unregistered, and the client gets {@code missed} after its registration. While the cluster
     * refuses the key, a socket that it has never granted waits.
     *
     * @return false if the socket is closed or refused, or the user is elsewhere
     */
    public CompletableFuture<Boolean> mayServe(Registration registration) {
        return until(registration, session.sockets::admits);
    }

    /** Waits like {@link #mayServe}, but through any outage: true only for a registered user. */
    public CompletableFuture<Boolean> registered(Registration registration) {
        return until(registration, session.sockets::isRegistered);
    }

    /**
     * Subscribes a socket to a topic, and waits until every later push to the topic finds it. In an
     * outage it follows the rule of {@link #mayServe}. The future fails with an
     * {@code IllegalArgumentException} for an invalid topic, and with a
     * {@link SwitchboardException} for a refused one.
     *
     * @return false if the socket is closed, or leaves the topic, before that
     */
    public CompletableFuture<Boolean> join(Registration registration, String topic) {
        synchronized (session.reactor) {
            return Threads.handOver(session.topics.join(own(registration), topic));
        }
    }

    /**
     * Like {@link #join}, for a topic with a member rule. {@code earlier} gets the members that
     * came before this user, the oldest first. It runs in the queue of the socket, before the calls
     * of {@link Client#member} that continue the list, and perhaps after the future is complete.
     * After {@link Client#missed}, join again. The cluster refuses a room without a member rule, or
     * with more than 1,000 members.
     *
     * @return false also if a later call for this topic replaces this one
     */
    public CompletableFuture<Boolean> joinWithMembers(Registration registration, String topic,
            Consumer<List<String>> earlier) {
        Objects.requireNonNull(earlier, "earlier");
        synchronized (session.reactor) {
            return Threads.handOver(session.topics.joinWithMembers(own(registration), topic, earlier));
        }
    }

    /** Ends a subscription. No later push to the topic reaches the socket. Can be repeated. */
    public void leave(Registration registration, String topic) {
        synchronized (session.reactor) {
            session.topics.leave(own(registration), topic);
        }
    }

    /** Pushes on the stream. The pushes of a registry reach each receiver in their order. */
    @Override
    public CompletableFuture<PushResult> push(Receiver receiver, Push push) {
        Outbox.Outgoing outgoing = new Outbox.Outgoing(receiver, push, cluster);
        synchronized (session.reactor) {
            if (!session.start()) {
                return CompletableFuture.failedFuture(new IllegalStateException("the registry is closed"));
            }

            session.outbox.add(outgoing);
            return Threads.handOver(outgoing.result);
        }
    }

    @Override
    public CompletableFuture<CallResult> call(String user, Call call) {
        return CallAttempts.toUser(cluster, user, call);
    }

    @Override
    public CompletableFuture<CallResult> callConnection(String connection, Call call) {
        return CallAttempts.toConnection(cluster, connection, call);
    }

    /**
     * Stops serving everybody, and takes this process out of the directory. It waits up to 2 s for
     * open pushes, and as long for the directory. Closing the sockets is left to your server.
     */
    @Override
    public void close() {
        CompletableFuture<Void> ended;
        synchronized (session.reactor) {
            ended = session.close();
        }
        ended.join();
    }

    void enqueue(Registration registration, Runnable task) {
        session.sockets.enqueue(registration, task, 0);
    }

    private CompletableFuture<Boolean> until(Registration registration, Predicate<Registration> holds) {
        synchronized (session.reactor) {
            CompletableFuture<Boolean> result = session.sockets.until(own(registration), future -> {
                if (!holds.test(registration)) {
                    return false;
                }
                return future.complete(true);
            });
            return Threads.handOver(result);
        }
    }

    private Registration own(Registration registration) {
        if (registration.registry != this) {
            throw new IllegalArgumentException("registration: it belongs to another registry");
        }
        return registration;
    }
}
