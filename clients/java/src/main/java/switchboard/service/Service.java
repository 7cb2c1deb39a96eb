package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * Client of the API for one cluster and app. It is thread-safe; keep one for the program, because
 * its lookups and pushes share one WebSocket.
 */
public final class Service implements Sender, AutoCloseable {
    /** Members of a topic, or bans, in one request. */
    private static final String PAGE = "1000";

    /** Time for which the cluster waits for the members under a new rule. */
    private static final long REPORTS_MS = 3000;

    /** Outcomes of a user in a list that have a report. */
    private static final Set<String> SENT = Set.of("delivered", "partial", "failed", "accepted");

    /** Fields by which an item of a batch can name its receiver. */
    private static final Set<String> BATCH_RECEIVERS = Set.of("user", "connection", "topic");

    private final Cluster cluster;
    private final Freshness freshness;

    /** Settings of a service. */
    public static final class Builder extends ClusterSettings<Builder> {
        private Builder(String... apis) {
            super(apis);
        }

        @Override
        Builder self() {
            return this;
        }

        /** Service with these settings. It connects at its first request. */
        public Service build() {
            return new Service(new Cluster(this), Freshness.DEFAULT);
        }
    }

    /** Message of a batch to a user, a connection or a topic. */
    public record Item(Receiver receiver, Push push) {
        /** Refuses what a batch lacks: other receivers, and a key or a deadline for each item. */
        public Item {
            if (!BATCH_RECEIVERS.contains(receiver.field.fieldNames().next())) {
                throw new IllegalArgumentException("receiver: an item goes to a user, a connection or a topic");
            }
            if (push.hasKeyOrDeadline()) {
                throw new IllegalArgumentException("push: an item has no idempotency key or deadline of its own");
            }
        }
    }

    private Service(Cluster cluster, Freshness freshness) {
        this.cluster = cluster;
        this.freshness = freshness;
    }

    /** Settings with the URLs of some gateways or nodes. A text can have several, with commas. */
    public static Builder builder(String... apis) {
        return new Builder(apis);
    }

    /** View of this service whose lookups and pushes have this consistency. */
    public Service with(Freshness value) {
        return new Service(cluster, value);
    }

    @Override
    public CompletableFuture<PushResult> push(Receiver receiver, Push push) {
        String key = push.keyOrRandom();
        ObjectNode body = receiver.field.has("topics") ? push.bodyForList().setAll(receiver.field) : push.body();
        Supplier<Cluster.Request> route = () -> post(receiver.path(), body, key, push.trace());

        Operation request;
        if (push.fitsStream()) {
            ObjectNode addressed = Json.object().put("idempotency_key", key);
            addressed.setAll(receiver.field);
            addressed.setAll(body);
            request = StreamRequest.push(Json.write(addressed), freshness, push.trace(), route);
        } else {
            request = route.get();
        }

        return new RepeatedRequest<>(cluster, request, push.deadlineMs(cluster), push.timeoutMs(),
                (answer, lost) -> PushResult.of(answer, key, lost), error -> unsent(error, key)).start();
    }

    /** Pushes one message to up to 10,000 users, and returns the result for each. */
    public CompletableFuture<Map<String, PushResult>> pushToUsers(Collection<String> users, Push push) {
        String key = push.keyOrRandom();
        List<String> names = List.copyOf(users);
        ObjectNode body = push.bodyForList().set("users", Json.array(names));
        Cluster.Request request = post("/v1/users:push", body, key, push.trace());

        return new RepeatedRequest<>(cluster, request, push.deadlineMs(cluster), push.timeoutMs(), (answer, lost) -> {
            Map<String, PushResult> results = new LinkedHashMap<>();
            Json.required(answer, "results")
                    .forEach(one -> results.put(Json.text(one, "user"), ofUser(one, answer, key, lost)));
            return results;
        }, error -> {
            PushResult result = unsent(error, key);
            return byName(names, user -> result);
        }).start();
    }

    /** Sends up to 1,000 messages in order, and returns the result for each. */
    public CompletableFuture<List<PushResult>> pushBatch(List<Item> items) {
        return pushBatch(items, UUID.randomUUID().toString());
    }

    /** Sends a batch with an idempotency key of your own, with which you can repeat it. */
    public CompletableFuture<List<PushResult>> pushBatch(List<Item> items, String idempotencyKey) {
        String key = Push.checkedKey(idempotencyKey);
        ObjectNode body = Json.object();
        ArrayNode bodies = body.putArray("items");
        items.forEach(item -> bodies.add(item.push.body().<ObjectNode>setAll(item.receiver.field)));

        long waitMs = items.stream().mapToLong(item -> item.push.timeoutMs()).max().orElse(0);
        return new RepeatedRequest<>(cluster, post("/v1/push:batch", body, key, null), cluster.pushDeadlineMs, waitMs,
                (answer, lost) -> Json.list(Json.required(answer, "results"), one -> ofItem(one, answer, key, lost)),
                error -> Collections.nCopies(bodies.size(), unsent(error, key))).start();
    }

    @Override
    public CompletableFuture<CallResult> call(String user, Call call) {
        return CallAttempts.toUser(cluster, user, call);
    }

    @Override
    public CompletableFuture<CallResult> callConnection(String connection, Call call) {
        return CallAttempts.toConnection(cluster, connection, call);
    }

    /** Looks up a user. */
    public CompletableFuture<User> user(String user) {
        return read(lookup("user", user), body -> User.of(user, body, body.path("revision").asLong()));
    }

    /** Looks up at most 10,000 users at one revision. */
    public CompletableFuture<Map<String, User>> users(Collection<String> users) {
        List<String> names = List.copyOf(users);
        String list = Json.write(Map.of("users", names));
        Operation request = StreamRequest.lookup(list, freshness,
                () -> new Cluster.Request("POST", "/v1/users:lookup" + freshness.query(), list, false));

        return read(request, body ->
                byName(names, user -> User.of(user, body.path("users").path(user), body.path("revision").asLong())));
    }

    /** Looks up a connection. */
    public CompletableFuture<Optional<Connection>> connection(String id) {
        return new RepeatedRequest<Optional<Connection>>(cluster, lookup("connection", id), cluster.deadlineMs, 0,
                (body, lost) -> Optional.of(Connection.of(body, Json.text(body, "user"))),
                error -> error.body().has("as_of_revision") ? Optional.empty() : RepeatedRequest.rethrow(error))
                .start();
    }

    /** Counts the subscribers of a topic. */
    public CompletableFuture<Topic> topic(String topic) {
        return read(lookup("topic", topic),
                body -> new Topic(topic, Json.required(body, "connections").asLong(), Json.texts(body.path("gateways")),
                        body.path("at_least").asBoolean(), body.path("revision").asLong()));
    }

    /** Lists all subscribers of a topic. Each page of 1,000 has its own deadline. */
    public CompletableFuture<Topic.Members> members(String topic) {
        String path = "/v1/topics/" + Names.segment(topic) + "/members";
        return pages(path, freshness.with("limit", PAGE), new ArrayList<>()).thenApply(Topic.Members::of);
    }

    /** Starts a watch of every change after the completion of the future. */
    public CompletableFuture<Watch> watch() {
        return watch(WatchOptions.defaults());
    }

    /** Starts a watch with filters, or after a mark. It connects when you first read it. */
    public CompletableFuture<Watch> watch(WatchOptions options) {
        if (options.mark() != null) {
            return CompletableFuture.completedFuture(new Watch(cluster, options));
        }

        String topic = options.visibleTopic();
        CompletableFuture<Long> now = topic == null
                ? user(options.visibleUser()).thenApply(User::revision)
                : topic(topic).thenApply(Topic::revision);
        return now.thenApply(revision -> new Watch(cluster, options.after(revision)));
    }

    /** Subscribes the current connections of a user to at most 256 topics. */
    public CompletableFuture<SubscriptionResult> subscribe(String user, Collection<String> topics) {
        return changeTopics(user, "subscribe", topics);
    }

    /** Ends subscriptions of the current connections of a user. */
    public CompletableFuture<SubscriptionResult> unsubscribe(String user, Collection<String> topics) {
        return changeTopics(user, "unsubscribe", topics);
    }

    /** Closes all connections of a user with 4003. The tokens of the user stay valid. */
    public CompletableFuture<Disconnect.Result> disconnect(String user) {
        return disconnect(user, Disconnect.defaults());
    }

    /** Closes connections of a user, and waits until they are gone. */
    public CompletableFuture<Disconnect.Result> disconnect(String user, Disconnect options) {
        String path = "/v1/users/" + Names.segment(user) + "/disconnect";
        return change("POST", path, options.fields, options.timeoutMs, Disconnect.Result::of);
    }

    /** Invalidates the tokens that a user has got so far, and closes their connections. */
    public CompletableFuture<Logout> logout(String user) {
        return logout(user, null, null);
    }

    /**
     * Invalidates the tokens of a user that were issued before a time; null means now.
     * {@code until} is the time when the last of them has expired; null means in 400 days.
     */
    public CompletableFuture<Logout> logout(String user, Instant issuedBefore, Instant until) {
        ObjectNode body = Json.object().put("issued_before", Objects.toString(issuedBefore, null))
                .put("until", Objects.toString(until, null));
        return change("POST", "/v1/users/" + Names.segment(user) + "/logout", body, 0, Logout::of);
    }

    /** Closes the connections of a user, and refuses new ones. Replaces an earlier ban. */
    public CompletableFuture<Ban.Result> ban(String user) {
        return ban(user, null, null);
    }

    /** Bans a user until a time, with a text for the client. Each of the two can be null. */
    public CompletableFuture<Ban.Result> ban(String user, Instant until, String reason) {
        return ban(user, until, reason, null);
    }

    /** The same, with a wait of up to 60 s until the connections are gone. Null means 2 s. */
    public CompletableFuture<Ban.Result> ban(String user, Instant until, String reason, Duration timeout) {
        ObjectNode body = Json.object().put("until", Objects.toString(until, null)).put("reason", reason);
        if (timeout != null) {
            body.put("timeout_ms", Disconnect.checkedTimeoutMs(timeout));
        }
        return change("PUT", "/v1/bans/" + Names.segment(user), body, body.path("timeout_ms").asLong(), Ban.Result::of);
    }

    /** Lifts a ban. The result is false if the user was not banned. */
    public CompletableFuture<Boolean> unban(String user) {
        return remove("/v1/bans/" + Names.segment(user));
    }

    /** Lists all bans in the order of their users. Each page of 1,000 has its own deadline. */
    public CompletableFuture<List<Ban>> bans() {
        return bans(freshness.with("limit", PAGE), new ArrayList<>());
    }

    /** Looks up the ban of a user. */
    public CompletableFuture<Optional<Ban>> banOf(String user) {
        return bans(freshness.with("user", user), new ArrayList<>()).thenApply(bans -> bans.stream().findFirst());
    }

    /** Reads the stored messages of a user. Each page of 1,000 has its own deadline. */
    public CompletableFuture<Messages> userMessages(String user, MessageRange range) {
        return messages(messagesPath("users", user), range, Messages.NONE);
    }

    /** Reads the stored messages of a topic. Each page of 1,000 has its own deadline. */
    public CompletableFuture<Messages> topicMessages(String topic, MessageRange range) {
        return messages(messagesPath("topics", topic), range, Messages.NONE);
    }

    /**
     * Confirms the messages of a user up to the one with this position or ID, for all devices. An
     * earlier one changes nothing.
     */
    public CompletableFuture<InboxState> confirmUserMessages(String user, String position) {
        ObjectNode body = Json.object().put("position", Names.required(position));
        return change("POST", messagesPath("users", user) + "/confirm", body, 0, InboxState::of);
    }

    /** Deletes the message with this position or ID. The result is false if there was none. */
    public CompletableFuture<Boolean> deleteUserMessage(String user, String position) {
        return remove(messagesPath("users", user) + "/" + Names.segment(position));
    }

    /** Deletes the message with this position or ID. The result is false if there was none. */
    public CompletableFuture<Boolean> deleteTopicMessage(String topic, String position) {
        return remove(messagesPath("topics", topic) + "/" + Names.segment(position));
    }

    /** Creates or changes the rule with this name, and returns the rule with all its limits. */
    public CompletableFuture<MessageRule> setMessageRule(MessageRule rule) {
        return change("PUT", "/v1/message-rules/" + Names.segment(rule.name()), rule.body(), 0, MessageRule::of);
    }

    /** Deletes a rule. The result is false if there was none with this name. */
    public CompletableFuture<Boolean> deleteMessageRule(String name) {
        return remove("/v1/message-rules/" + Names.segment(name));
    }

    /** Lists the message rules in the order of their names. */
    public CompletableFuture<List<MessageRule>> messageRules() {
        return read(get("/v1/message-rules" + freshness.query()),
                body -> Json.list(Json.required(body, "rules"), MessageRule::of));
    }

    /** Creates or changes the rule with this name, and returns the rule with its grace period. */
    public CompletableFuture<MemberRule> setMemberRule(MemberRule rule) {
        return change("PUT", "/v1/member-rules/" + Names.segment(rule.name()), rule.body(), REPORTS_MS, MemberRule::of);
    }

    /** Deletes a member rule. The result is false if there was none with this name. */
    public CompletableFuture<Boolean> deleteMemberRule(String name) {
        return remove("/v1/member-rules/" + Names.segment(name));
    }

    /** Lists the member rules in the order of their names. */
    public CompletableFuture<List<MemberRule>> memberRules() {
        return read(get("/v1/member-rules" + freshness.query()),
                body -> Json.list(Json.required(body, "rules"), MemberRule::of));
    }

    /**
     * Lists all members of a topic, always linearizably. Each page of 1,000 has its own deadline.
     * The future fails with {@code conflict} if no member rule covers the topic.
     */
    public CompletableFuture<TopicUsers> topicUsers(String topic) {
        String path = "/v1/topics/" + Names.segment(topic) + "/users";
        return pages(path, Freshness.DEFAULT.with("limit", PAGE), new ArrayList<>())
                .thenApply(pages -> TopicUsers.merged(pages.stream().map(TopicUsers::of).toList()));
    }

    /**
     * Lists all topics of a member rule that have members, always linearizably. Each page of 1,000
     * has its own deadline. The future fails with {@code not_found} if there is no such rule.
     */
    public CompletableFuture<RuleTopics> ruleTopics(String name) {
        String path = "/v1/member-rules/" + Names.segment(name) + "/topics";
        return pages(path, Freshness.DEFAULT.with("limit", PAGE), new ArrayList<>()).thenApply(RuleTopics::of);
    }

    /** Lists the subscriptions and memberships of a user. */
    public CompletableFuture<UserTopics> userTopics(String user) {
        return read(get("/v1/users/" + Names.segment(user) + "/topics" + freshness.query()), UserTopics::of);
    }

    /** Ends all open requests and watches, also those of the views of this service. */
    @Override
    public void close() {
        cluster.close();
    }

    private CompletableFuture<List<JsonNode>> pages(String path, Freshness query, List<JsonNode> pages) {
        return read(get(path + query.query()), page -> page).thenCompose(page -> {
            pages.add(page);

            String cursor = Json.text(page, "next_cursor");
            return cursor == null
                    ? CompletableFuture.completedFuture(pages)
                    : pages(path, query.with("cursor", cursor), pages);
        });
    }

    private CompletableFuture<List<Ban>> bans(Freshness query, List<Ban> bans) {
        return read(get("/v1/bans" + query.query()), page -> page).thenCompose(page -> {
            bans.addAll(Json.list(Json.required(page, "bans"), Ban::of));

            String cursor = Json.text(page, "next_cursor");
            return cursor == null
                    ? CompletableFuture.completedFuture(List.copyOf(bans))
                    : bans(query.with("cursor", cursor), bans);
        });
    }

    private CompletableFuture<Messages> messages(String path, MessageRange range, Messages earlier) {
        return read(get(path + range.query()), Messages::of).thenCompose(page -> {
            Messages all = earlier.joined(page, range.isBackwards());
            return page.more() && page.messages().size() < range.wanted()
                    ? messages(path, range.rest(page), all)
                    : CompletableFuture.completedFuture(all);
        });
    }

    private static String messagesPath(String kind, String name) {
        return "/v1/" + kind + "/" + Names.segment(name) + "/messages";
    }

    private CompletableFuture<SubscriptionResult> changeTopics(String user, String verb, Collection<String> topics) {
        ObjectNode body = Json.object().set("topics", Json.array(topics));
        return change("POST", "/v1/users/" + Names.segment(user) + "/" + verb, body, 0, SubscriptionResult::of);
    }

    private <T> CompletableFuture<T> change(String method, String path, JsonNode body, long waitMs,
            Function<JsonNode, T> convert) {
        Cluster.Request request = new Cluster.Request(method, path, Json.write(body), true);
        return new RepeatedRequest<T>(cluster, request, cluster.deadlineMs, waitMs,
                (answer, lost) -> convert.apply(answer), RepeatedRequest::rethrow).start();
    }

    private CompletableFuture<Boolean> remove(String path) {
        Cluster.Request request = new Cluster.Request("DELETE", path, null, true);
        return new RepeatedRequest<Boolean>(cluster, request, cluster.deadlineMs, 0, (answer, lost) -> true, error -> {
            // An unknown route or app, and a proxy, answer 404 without `applied`.
            if (error.code().equals("not_found") && error.body().path("error").has("applied")) {
                return false;
            }
            throw error;
        }).start();
    }

    private <T> CompletableFuture<T> read(Operation request, Function<JsonNode, T> convert) {
        return new RepeatedRequest<T>(cluster, request, cluster.deadlineMs, 0, (answer, lost) -> convert.apply(answer),
                RepeatedRequest::rethrow).start();
    }

    /** Lookup of one user, connection or topic. */
    private Operation lookup(String kind, String name) {
        return StreamRequest.lookup("{\"" + kind + "\":" + Json.quote(Names.required(name)) + "}", freshness,
                () -> get("/v1/" + kind + "s/" + Names.segment(name) + freshness.query()));
    }

    private static Cluster.Request get(String path) {
        return new Cluster.Request("GET", path, null, false);
    }

    private Cluster.Request post(String path, JsonNode body, String key, Trace trace) {
        return new Cluster.Request("POST", path + freshness.query(), Json.write(body), true, key, trace);
    }

    private static PushResult unsent(SwitchboardException error, String key) {
        return PushResult.of(error, key, false).orThrow();
    }

    private static PushResult ofItem(JsonNode entry, JsonNode answer, String key, boolean lost) {
        if (entry.has("error")) {
            return PushResult.of(SwitchboardException.of(0, entry), key, lost);
        }
        return PushResult.of(inherit(entry, answer), key, lost);
    }

    private static PushResult ofUser(JsonNode entry, JsonNode answer, String key, boolean lost) {
        String outcome = entry.path("outcome").asText();
        ObjectNode report = inherit(entry, answer);
        if (SENT.contains(outcome)) {
            return PushResult.of(report, key, lost);
        }

        report.remove("id");
        report.putObject("error").put("code", outcome).put("message", "the result for this user is " + outcome);
        return PushResult.of(SwitchboardException.of(0, report), key, lost);
    }

    /** Part of a response, with the fields that the response has once for all parts. */
    private static ObjectNode inherit(JsonNode part, JsonNode answer) {
        ObjectNode report = Json.object().setAll((ObjectNode) answer);
        return report.retain("id", "revision", "stale").setAll((ObjectNode) part);
    }

    private static <T> Map<String, T> byName(List<String> names, Function<String, T> value) {
        Map<String, T> values = new LinkedHashMap<>();
        names.forEach(name -> values.put(name, value.apply(name)));
        return values;
    }
}
