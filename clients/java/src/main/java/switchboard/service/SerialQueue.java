package switchboard.service;

import java.util.ArrayDeque;
import java.util.Queue;
import java.util.function.Consumer;

/** Bounded queue of tasks that run one after the other in the callback pool. */
final class SerialQueue {
    /** Limits of the waiting tasks. A burst within the credit of a stream fits. */
    private static final int TASKS_MAX = 16_384;
    private static final long BYTES_MAX = 32 << 20;

    /** Tasks in a row, after which other queues get the thread. */
    private static final int TURN = 32;

    private record Task(Runnable action, int bytes) { }

    private final Queue<Task> tasks = new ArrayDeque<>(2);
    private final Consumer<Throwable> onFailure;
    private long bytes;
    private int payloads;
    private boolean isRunning;

    SerialQueue(Consumer<Throwable> onFailure) {
        this.onFailure = onFailure;
    }

    /** Adds a task that holds this many bytes. Returns false if the queue is full. */
    synchronized boolean offer(Runnable action, int size) {
        if (tasks.size() >= TASKS_MAX || bytes + size > BYTES_MAX) {
            return false;
        }

        tasks.add(new Task(action, size));
        bytes += size;
        payloads += Integer.signum(size);
        if (!isRunning) {
            isRunning = true;
            Threads.callback(this::run);
        }
        return true;
    }

    /** Number of the tasks with a payload that have not started. */
    synchronized int payloads() {
        return payloads;
    }

    private synchronized Task next() {
        Task task = tasks.poll();
        isRunning = task != null;
        if (task != null) {
            bytes -= task.bytes;
            payloads -= Integer.signum(task.bytes);
        }
        return task;
    }

    private void run() {
        for (int count = 0; count < TURN; count++) {
            Task task = next();
            if (task == null) {
                return;
            }

            try {
                task.action.run();
            } catch (RuntimeException | Error error) {
                onFailure.accept(error);
            }
        }

        Threads.callback(this::run);
    }
}
