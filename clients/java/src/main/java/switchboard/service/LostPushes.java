package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** Pushes that a registry gives up. The log counts them, and the cluster tells their receivers. */
final class LostPushes {
    /** Minimum time between two lines in the log. */
    private static final long REPORT_MS = 10_000;

    /** Pause before a notice, in which further losses join it, and between two attempts. */
    private static final long NOTICE_MS = 1000;

    /** Time for the last notices at the close. */
    private static final long CLOSING_MS = 1000;

    /** Most receivers that wait for a notice. Beyond them, everybody gets one. */
    private static final int OWED_MAX = 10_000;

    private static final int NOTICE_NAMES_MAX = 1000;
    private static final int NAME_LENGTH_MAX = 255;

    /** Status of a push whose receivers are late. The cluster tells them if it never arrives. */
    private static final int LATE = 504;

    /** Name in one field of a notice. */
    private record Name(String field, String text) {
        /** Whether the cluster takes a request with this name. */
        boolean isSendable() {
            return text.length() <= NAME_LENGTH_MAX && StandardCharsets.UTF_8.newEncoder().canEncode(text);
        }
    }

    private static final Name EVERYBODY = new Name("all", "");

    private final Reactor reactor;
    private final Log log;
    private final Cluster cluster;
    private final Reactor.Timer nextReport;
    private final Reactor.Timer nextNotice;
    private final Set<Name> owed = new HashSet<>();
    /** Receivers whose notices are on their way. */
    private List<Name> open = List.of();
    private long unreported;
    private String cause;
    private boolean isClosed;

    LostPushes(Reactor reactor, Log log, Cluster cluster) {
        this.reactor = reactor;
        this.log = log;
        this.cluster = cluster;
        nextReport = reactor.timer();
        nextNotice = reactor.timer();
    }

    /** Takes a failed push once no stream has it. Until then, it may still arrive. */
    void add(Receiver receiver, SwitchboardException error) {
        if (!error.isTransient() || error.status() == LATE) {
            return;
        }

        unreported++;
        cause = error.getMessage();
        if (!nextReport.isRunning()) {
            report();
        }

        owe(namesOf(receiver));
        schedule();
    }

    /** Completes when the last notices are sent or given up. */
    CompletableFuture<Void> close() {
        isClosed = true;
        report();
        nextReport.stop();
        nextNotice.stop();

        owe(open);
        return send(CLOSING_MS);
    }

    private void report() {
        if (unreported > 0) {
            log.warning(unreported + (unreported == 1 ? " push" : " pushes") + " may be lost: " + cause);
            unreported = 0;
            nextReport.start(REPORT_MS, this::report);
        }
    }

    private void owe(Collection<Name> names) {
        owed.addAll(names);
        if (owed.size() > OWED_MAX || owed.contains(EVERYBODY)) {
            owed.clear();
            owed.add(EVERYBODY);
        }
    }

    private void schedule() {
        if (isClosed || owed.isEmpty() || !open.isEmpty() || nextNotice.isRunning()) {
            return;
        }

        nextNotice.start(NOTICE_MS, () -> send(cluster.deadlineMs).whenCompleteAsync((all, error) -> {
            open = List.of();
            schedule();
        }, reactor::execute));
    }

    private CompletableFuture<Void> send(long deadlineMs) {
        open = List.copyOf(owed);
        owed.clear();

        List<CompletableFuture<Void>> notices = new ArrayList<>();
        for (int first = 0; first < open.size(); first += NOTICE_NAMES_MAX) {
            notices.add(post(open.subList(first, Math.min(first + NOTICE_NAMES_MAX, open.size())), deadlineMs));
        }
        return CompletableFuture.allOf(notices.toArray(CompletableFuture<?>[]::new));
    }

    private CompletableFuture<Void> post(List<Name> names, long deadlineMs) {
        boolean isLast = isClosed;
        Cluster.Request request = new Cluster.Request("POST", "/v1/push:missed", bodyOf(names), false);
        RepeatedRequest<SwitchboardException> attempts =
                new RepeatedRequest<>(cluster, request, deadlineMs, 0, (answer, lost) -> null, error -> error);

        return attempts.start().thenAcceptAsync(error -> {
            if (error != null && error.isTransient() && !isLast) {
                owe(names);
            } else if (error != null) {
                log.event("notice", "the receivers of lost pushes get no notice: " + error.getMessage());
            }
        }, reactor::execute);
    }

    private static String bodyOf(List<Name> names) {
        ObjectNode body = Json.object();
        for (Name name : names) {
            if (name.equals(EVERYBODY)) {
                body.put("all", true);
            } else {
                body.withArray(name.field()).add(name.text());
            }
        }
        return Json.write(body);
    }

    /** A push to a session reaches no client. */
    private static List<Name> namesOf(Receiver receiver) {
        if (receiver.field.has("all")) {
            return List.of(EVERYBODY);
        }

        List<Name> names = new ArrayList<>();
        for (String kind : List.of("user", "connection", "topic")) {
            if (receiver.field.has(kind)) {
                names.add(new Name(kind + "s", receiver.field.get(kind).asText()));
            }
        }
        for (JsonNode topic : receiver.field.path("topics")) {
            names.add(new Name("topics", topic.asText()));
        }
        return names.stream().filter(Name::isSendable).toList();
    }
}
