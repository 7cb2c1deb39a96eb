package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/**
 * Attempts of a call. A call has no idempotency key, so it is sent again only if its body never
 * left, or after {@code "applied":"no"} for a cause that another process may not have.
 */
final class CallAttempts extends Attempts<CallResult> {
    /** Time for a process to read the directory and to respond, beyond the wait and the timeout. */
    private static final long GRACE_MS = 5000;

    /** Statuses with which a process or a proxy refuses a request before it passes anything on. */
    private static final Set<Integer> REFUSALS =
            Set.of(301, 302, 307, 308, 400, 401, 403, 404, 405, 407, 411, 413, 414, 415, 421, 431);

    /** Further attempts that can mend a failure: none, one at each other process, or rounds. */
    private enum RetryScope { NONE, ELSEWHERE, LATER }

    private record Refusal(String reason, SwitchboardException error, RetryScope retry) { }

    private final String path;
    private final Call call;
    private final long waitEnd;
    private final Map<Endpoint, Refusal> refusals = new LinkedHashMap<>();

    private CallAttempts(Cluster cluster, String path, Call call) {
        super(cluster, call.waitMs + (call.deadlineMs > 0 ? call.deadlineMs : cluster.deadlineMs));
        this.path = path;
        this.call = call;
        this.waitEnd = Threads.now() + call.waitMs;
    }

    static CompletableFuture<CallResult> toUser(Cluster cluster, String user, Call call) {
        return new CallAttempts(cluster, "/v1/users/" + Names.segment(user) + "/call", call).start();
    }

    static CompletableFuture<CallResult> toConnection(Cluster cluster, String connection, Call call) {
        if (call.waitMs > 0) {
            throw new IllegalArgumentException("waitFor: a call to a connection can't wait for another one");
        }
        return new CallAttempts(cluster, "/v1/connections/" + Names.segment(connection) + "/call", call).start();
    }

    @Override
    CompletableFuture<JsonNode> send(Endpoint endpoint) {
        long restMs = Math.max(0, waitEnd - Threads.now());
        ObjectNode body = Json.object().put("wait_ms", restMs).put("timeout_ms", call.timeoutMs).setAll(call.fields);
        Cluster.Request request = new Cluster.Request("POST", path, Json.write(body), true, null, call.trace);
        return cluster.send(endpoint, request, cluster.attemptMs + restMs + call.timeoutMs + GRACE_MS);
    }

    @Override
    CallResult answered(JsonNode answer) {
        if (!answer.path("granted").isNumber()) {
            String why = "a response that is not from Switchboard";
            return new CallResult.Unknown("no_response", new SwitchboardException(SwitchboardException.UNKNOWN, why));
        }

        CallResult.Answerer answerer = new CallResult.Answerer(Json.text(answer, "id"), Json.text(answer, "connection"),
                Json.text(answer, "gateway"), answer.path("granted").asLong());
        JsonNode error = answer.path("error");
        if (error.isObject()) {
            HandlerException failure =
                    new HandlerException(error.path("code").asText(), Json.text(error, "message"), error.get("data"));
            return new CallResult.Failure(failure, answerer);
        }
        return new CallResult.Reply(answer.has("reply") ? answer.get("reply") : Json.object().nullNode(), answerer);
    }

    @Override
    void failed(Endpoint endpoint, SwitchboardException error) {
        Refusal refusal = refusalOf(error);
        if (refusal == null) {
            String reason = error.body().path("reason").asText("no_response");
            if (reason.equals("no_response")) {
                cluster.endpoints.avoid(endpoint);
            }
            result.complete(
                    new CallResult.Unknown(reason, error.reworded(SwitchboardException.UNKNOWN, error.getMessage())));
        } else if (refusal.retry == RetryScope.NONE) {
            result.complete(new CallResult.NotSent(refusal.reason, error));
        } else {
            cluster.endpoints.avoid(endpoint);
            refusals.put(endpoint, refusal);
        }
    }

    /** Null if a client may have the call. Throws if the request itself is refused. */
    private static Refusal refusalOf(SwitchboardException error) {
        boolean isUnavailable = error.code().equals(SwitchboardException.UNAVAILABLE);
        String applied = error.body().path("error").path("applied").asText();
        String reason = Json.text(error.body(), "reason");
        String fallback = error.status() == 429 ? "rate_limited" : "unavailable";

        if (error.status() == 0) {
            return isUnavailable ? new Refusal(fallback, error, RetryScope.LATER) : null;
        } else if (applied.equals("unknown")) {
            return null;
        } else if (error.code().equals("offline")) {
            return new Refusal("offline", error, RetryScope.NONE);
        } else if (applied.equals("no") && (reason != null || isUnavailable)) {
            return reason == null
                    ? new Refusal(fallback, error, RetryScope.LATER)
                    : new Refusal(reason, error, retryScopeOf(error));
        } else if (error.status() == 429) {
            return new Refusal(fallback, error, RetryScope.NONE);
        } else if (REFUSALS.contains(error.status())) {
            throw error;
        }
        return null;
    }

    private static RetryScope retryScopeOf(SwitchboardException error) {
        return switch (error.body().path("reason").asText()) {
            case "unreachable" -> RetryScope.ELSEWHERE;
            // The limit of a connection is the same for every process.
            case "too_many_calls" -> error.body().hasNonNull("connection") ? RetryScope.NONE : RetryScope.LATER;
            case "stopping", "no_majority" -> RetryScope.LATER;
            default -> RetryScope.NONE;
        };
    }

    @Override
    long pauseMs() {
        Collection<Refusal> all = refusals.values();
        // The wait for an unreachable gateway is that of `waitFor`, which is over.
        if (all.stream().anyMatch(one -> one.reason.equals("unreachable"))
                || all.stream().noneMatch(one -> one.retry == RetryScope.LATER)) {
            return Long.MAX_VALUE;
        }
        return all.stream().mapToLong(one -> one.error.retryAfter().toMillis()).max().orElse(0);
    }

    /** Result with the reason of a process that has responded, and the messages of all. */
    @Override
    CallResult exhausted() {
        Refusal chosen = refusals.values().stream()
                .reduce((earlier, later) -> later.error.status() == 0 && earlier.error.status() != 0 ? earlier : later)
                .orElseThrow();

        return new CallResult.NotSent(chosen.reason, chosen.error.reworded(chosen.error.code(), messages()));
    }
}
