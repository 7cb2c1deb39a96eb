package switchboard.service;

import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;

/**
 * First registrations with {@code newest_wins}, which the directory takes for the newest socket.
 *
 * <p>A client that gets no answer connects elsewhere, and may leave its first socket open. So a
 * registration that is late asks only for a free place. A request can't be recalled from a network
 * that holds it up, so a takeover leaves only after the cluster has answered since its arrival.
 */
final class Takeovers {
    /** Age of a socket up to which its registration may take the place of another connection. */
    private static final long TAKEOVER_MS = 2000;

    private final Collection<Registration> open;
    private long answeredAt = Long.MIN_VALUE;
    /** Sockets of this process by user, from the first need after a response until the next one. */
    private Map<String, List<Registration>> byUser;

    /** {@code open} is a view of the sockets of this process. */
    Takeovers(Collection<Registration> open) {
        this.open = open;
    }

    /** Whether the registration of a socket would displace other connections. */
    static boolean isTakeover(Registration socket) {
        return socket.since == 0 && socket.options.policy.isNewestWins();
    }

    static boolean isLate(Registration socket) {
        return isTakeover(socket) && Threads.now() - socket.arrivedAt > TAKEOVER_MS;
    }

    /** Notes a response of the cluster. */
    void answered() {
        answeredAt = Threads.now();
        byUser = null;
    }

    /** Whether the registration of a socket has to wait for the next response. */
    boolean awaitsAnswer(Registration socket) {
        return isTakeover(socket) && socket.arrivedAt > answeredAt;
    }

    /** Earlier sockets of this process whose place a socket takes. Their order is certain. */
    List<Registration> supersededBy(Registration socket) {
        if (byUser == null) {
            byUser = open.stream().collect(Collectors.groupingBy(Registration::user));
        }

        boolean isPerDevice = socket.options.policy.isPerDevice();
        return byUser.getOrDefault(socket.user, List.of()).stream()
                .filter(other -> other.isOpen && other.serial < socket.serial)
                .filter(other -> !isPerDevice || other.device().equals(socket.device()))
                .toList();
    }
}
