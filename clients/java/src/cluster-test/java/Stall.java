import java.util.Collection;
import java.util.Map;
import java.util.Set;
import switchboard.service.CallResult;
import switchboard.service.PushResult;

/**
 * Result with which the cluster says that it has run out of time. No test expects one, but a
 * correct library gets it when the machine stalls for seconds.
 */
final class Stall extends Exception {
    private static final long serialVersionUID = 1;
    private static final Set<String> STATUSES = Set.of("timeout", "unreachable");
    private static final Set<String> REASONS = Set.of("stalled", "unreachable", "gateway_lost");

    private Stall(Object result) {
        super(result.toString());
    }

    static void check(Object result) throws Stall {
        if (result instanceof Map<?, ?> map) {
            check(map.values());
        } else if (result instanceof Collection<?> items) {
            for (Object item : items) {
                check(item);
            }
        } else if (result instanceof PushResult push && isLate(push)
                || result instanceof CallResult.NotSent notSent && REASONS.contains(notSent.reason())
                || result instanceof CallResult.Unknown unknown && REASONS.contains(unknown.reason())) {
            throw new Stall(result);
        }
    }

    private static boolean isLate(PushResult push) {
        return !push.unanswered().isEmpty() || push.error().filter(error -> error.status() >= 503).isPresent()
                || push.results().stream().anyMatch(receipt -> STATUSES.contains(receipt.status()));
    }
}
