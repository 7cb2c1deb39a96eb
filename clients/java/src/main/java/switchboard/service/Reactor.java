package switchboard.service;

import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * Thread and lock of one registry. The monitor of this object guards all state of the session, and
 * every task runs with it. Code that holds the monitor never blocks or calls the application.
 */
final class Reactor {
    /** Time to read what has arrived, before a silence counts. */
    private static final long READING_MS = 100;

    /** The same after a pause of the process, when more has piled up. */
    private static final long WAKING_MS = 500;

    private final ScheduledThreadPoolExecutor thread = Threads.scheduler("switchboard-stream");
    private final Log log;

    /** Place for one scheduled task. Starting another one, or stopping, cancels the earlier one. */
    final class Timer {
        private Future<?> scheduled;
        private long generation;

        void start(long ms, Runnable task) {
            stop();

            long own = generation;
            scheduled = thread.schedule(() -> run(() -> {
                if (generation == own) {
                    scheduled = null;
                    task.run();
                }
            }), ms, TimeUnit.MILLISECONDS);
        }

        /** Starts a wait for the peer. A process that was paused first reads its sockets. */
        void expect(long ms, Runnable task) {
            long first = Math.max(0, ms - READING_MS);
            long due = Threads.now() + first;
            start(first, () -> {
                boolean wasPaused = Threads.now() - due > READING_MS;
                start(wasPaused ? WAKING_MS : READING_MS, task);
            });
        }

        void stop() {
            generation++;
            if (scheduled != null) {
                scheduled.cancel(false);
                scheduled = null;
            }
        }

        boolean isRunning() {
            return scheduled != null;
        }
    }

    Reactor(Log log) {
        this.log = log;
    }

    Timer timer() {
        return new Timer();
    }

    void execute(Runnable task) {
        thread.execute(() -> run(task));
    }

    private synchronized void run(Runnable task) {
        try {
            task.run();
        } catch (RuntimeException | Error error) {
            log.failure("a task of the registry", error);
        }
    }
}
