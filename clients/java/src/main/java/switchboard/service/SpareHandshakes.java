package switchboard.service;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.BooleanSupplier;
import java.util.function.Function;

/**
 * Short handshakes beside one that is late. A slow gateway needs a long wait, but behind a balancer
 * only many new connections lead past one that hangs.
 */
final class SpareHandshakes {
    /** Interval of spare handshakes while the session is in danger. */
    private static final long TICK_MS = 250;

    /** Ticks between two of them at other times. */
    private static final int CALM_TICKS = 6;

    private final Reactor reactor;
    private final Endpoints endpoints;
    private final BooleanSupplier isUrgent;
    private final Function<Endpoint, SessionStream> open;
    private final Reactor.Timer ticker;
    /** Streams without a {@code hello}, each with its time limit. */
    private final Map<SessionStream, Reactor.Timer> opening = new HashMap<>();
    private Endpoint lastTried;

    SpareHandshakes(
            Reactor reactor, Endpoints endpoints, BooleanSupplier isUrgent, Function<Endpoint, SessionStream> open) {
        this.reactor = reactor;
        this.endpoints = endpoints;
        this.isUrgent = isUrgent;
        this.open = open;
        this.ticker = reactor.timer();
    }

    /** Tries the addresses after that of the main handshake, until {@link #stop}. */
    void start(Endpoint main) {
        lastTried = main;
        ticker.start(TICK_MS, () -> tick(1));
    }

    /** Leaves a stream out of {@link #stop}, and lifts its time limit. */
    void forget(SessionStream stream) {
        Reactor.Timer limit = opening.remove(stream);
        if (limit != null) {
            limit.stop();
        }
    }

    void stop() {
        ticker.stop();
        for (SessionStream stream : List.copyOf(opening.keySet())) {
            stream.close(0, "not needed");
        }
    }

    private void tick(int number) {
        ticker.start(TICK_MS, () -> tick(number + 1));
        if (!isUrgent.getAsBoolean() && number % CALM_TICKS != 0) {
            return;
        }

        lastTried = endpoints.forStream(lastTried).get(0);
        SessionStream stream = open.apply(lastTried);

        Reactor.Timer limit = reactor.timer();
        limit.expect(Carriers.OPEN_MS, () -> stream.close(0, "no WebSocket in time"));
        opening.put(stream, limit);
    }
}
