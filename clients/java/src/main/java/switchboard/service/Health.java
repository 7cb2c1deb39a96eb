package switchboard.service;

import java.util.function.Consumer;

/** State of a registry towards its cluster, and the events for its changes. */
final class Health {
    private final Consumer<SwitchboardException> onLost;
    private final Runnable onRegained;
    private final SerialQueue events;

    private Status.State state = Status.State.CONNECTING;
    private String error;

    Health(Registry.Builder settings, Log log) {
        onLost = settings.onClusterLost;
        onRegained = settings.onClusterRegained;
        events = new SerialQueue(failure -> log.failure("a callback of the application", failure));
    }

    Status.State state() {
        return state;
    }

    String error() {
        return error;
    }

    void connected() {
        if (state == Status.State.CLOSED) {
            return;
        }

        if (state == Status.State.DISCONNECTED) {
            events.offer(onRegained, 0);
        }
        state = Status.State.CONNECTED;
        error = null;
    }

    void lost(String cause) {
        if (state == Status.State.CLOSED) {
            return;
        }

        error = cause;
        if (state == Status.State.CONNECTED) {
            state = Status.State.DISCONNECTED;
            events.offer(() -> onLost.accept(new SwitchboardException(SwitchboardException.UNAVAILABLE, cause)), 0);
        }
    }

    void close() {
        state = Status.State.CLOSED;
        error = null;
    }
}
