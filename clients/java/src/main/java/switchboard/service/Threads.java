package switchboard.service;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;

/**
 * Threads of the library. They are daemons, and end when they are idle.
 *
 * <p>Application code runs only in the callback pool. The pool is small, so a broadcast does not
 * start a thread for each socket, and it doubles whenever all its threads are blocked.
 */
final class Threads {
    private static final int POOL_MIN = Math.max(8, Runtime.getRuntime().availableProcessors());
    private static final int POOL_MAX = Math.max(1024, POOL_MIN);
    private static final long IDLE_SECONDS = 30;

    /** Time without the start of a waiting task after which the pool counts as blocked. */
    private static final long BLOCKED_MS = 20;

    private static final long LOADED_AT = now();

    private static final ScheduledThreadPoolExecutor TIMER = scheduler("switchboard-timer");
    private static final ThreadPoolExecutor POOL = new ThreadPoolExecutor(
            POOL_MIN, POOL_MAX, IDLE_SECONDS, TimeUnit.SECONDS, new LinkedBlockingQueue<>(),
            daemons("switchboard-callback"));
    private static final AtomicLong STARTED = new AtomicLong();
    private static final AtomicBoolean IS_WATCHED = new AtomicBoolean();

    static {
        POOL.allowCoreThreadTimeOut(true);
    }

    private Threads() { }

    /** Monotonic time in milliseconds. */
    static long now() {
        return Math.floorDiv(System.nanoTime(), 1_000_000);
    }

    /** Monotonic time in milliseconds for a carrier. Unlike {@link #now}, it is never negative. */
    static long uptime() {
        return now() - LOADED_AT;
    }

    static ScheduledThreadPoolExecutor scheduler(String name) {
        ScheduledThreadPoolExecutor scheduler = new ScheduledThreadPoolExecutor(1, daemons(name));
        scheduler.setRemoveOnCancelPolicy(true);
        scheduler.setKeepAliveTime(IDLE_SECONDS, TimeUnit.SECONDS);
        scheduler.allowCoreThreadTimeOut(true);
        return scheduler;
    }

    /** Runs a task that neither blocks nor calls the application. */
    static Future<?> after(long ms, Runnable task) {
        return TIMER.schedule(task, ms, TimeUnit.MILLISECONDS);
    }

    /** Ends a wait after this time at the latest. Its stages must not call the application. */
    static void completeAfter(long ms, CompletableFuture<Void> wait) {
        Future<?> timer = after(ms, () -> wait.complete(null));
        wait.thenRun(() -> timer.cancel(false));
    }

    /** Runs a task that may call the application. */
    static void callback(Runnable task) {
        POOL.execute(() -> {
            STARTED.incrementAndGet();
            task.run();
        });
        watch();
    }

    /** Future for the application, whose dependent stages never run on a thread of the stream. */
    static <T> CompletableFuture<T> handOver(CompletableFuture<T> internal) {
        if (internal.isDone()) {
            return internal.copy();
        }

        CompletableFuture<T> external = new CompletableFuture<>();
        internal.whenComplete((value, error) -> callback(() -> {
            if (error == null) {
                external.complete(value);
            } else {
                external.completeExceptionally(error);
            }
        }));
        return external;
    }

    private static void watch() {
        if (!IS_WATCHED.get() && !POOL.getQueue().isEmpty() && IS_WATCHED.compareAndSet(false, true)) {
            long started = STARTED.get();
            after(BLOCKED_MS, () -> resize(started));
        }
    }

    private static void resize(long startedBefore) {
        if (POOL.getQueue().isEmpty()) {
            if (POOL.getCorePoolSize() > POOL_MIN) {
                POOL.setCorePoolSize(POOL_MIN);
            }
        } else if (STARTED.get() == startedBefore) {
            POOL.setCorePoolSize(Math.min(POOL_MAX, Math.max(POOL_MIN, 2 * POOL.getPoolSize())));
        }

        IS_WATCHED.set(false);
        watch();
    }

    private static ThreadFactory daemons(String name) {
        return task -> {
            Thread thread = new Thread(null, task, name, 0, false);
            thread.setDaemon(true);
            return thread;
        };
    }
}
