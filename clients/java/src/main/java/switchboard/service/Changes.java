package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import java.util.function.Supplier;

/** Operations that the directory has not confirmed, and their numbered batches. */
final class Changes {
    /** Maximum operations in one request. */
    static final int BATCH_MAX = 500;

    /** Size at which a batch is full. A busy directory may never commit a large one in time. */
    private static final int BATCH_BYTES_MAX = 128 << 10;

    /**
     * Operation, with what happens when it first enters a batch, and when it has its result.
     *
     * @param operation makes the form for each request
     * @param mustWait whether this change, and those behind it, stay out of the next batch
     */
    record Change(Supplier<ObjectNode> operation, BooleanSupplier mustWait, Runnable onTaken,
            Consumer<JsonNode> onResult) {
        Change(ObjectNode operation, Consumer<JsonNode> onResult) {
            this(() -> operation, () -> false, () -> { }, onResult);
        }

        /**
         * Leave that withdraws the confirmation of its join. The result does so again, because a
         * late takeover can put both into one batch.
         */
        static Change leave(ObjectNode operation, Runnable withdraw) {
            return new Change(() -> operation, () -> false, withdraw, result -> withdraw.run());
        }
    }

    /** Changes in no batch yet, by the serial, topic or membership that they concern. */
    private final Map<Object, Change> unsent = new LinkedHashMap<>();
    /** Changes that may have left. The first {@code batchSize} are the current batch. */
    private final List<Change> taken = new ArrayList<>();
    private final Runnable onChange;
    private int batchSize;
    private long seq = 1;

    Changes(Runnable onChange) {
        this.onChange = onChange;
    }

    /**
     * Adds a change. Those of one subject alternate, so an unsent one and its successor cancel each
     * other, and whatever comes and goes during an outage leaves nothing in the queue.
     */
    void toggle(Object subject, Change change) {
        if (unsent.remove(subject) == null) {
            unsent.put(subject, change);
            onChange.run();
        }
    }

    void drop(Object subject) {
        unsent.remove(subject);
    }

    int count() {
        return unsent.size() + taken.size();
    }

    boolean isEmpty() {
        return unsent.isEmpty() && taken.isEmpty();
    }

    /** Starts over for a new session. */
    void reset() {
        unsent.clear();
        taken.clear();
        seq = 1;
    }

    /** Writes the current batch into a request. It keeps its changes until it has results. */
    void writeBatch(ObjectNode body) {
        if (taken.isEmpty()) {
            take();
        }
        if (!taken.isEmpty()) {
            ArrayNode operations = body.put("seq", seq).putArray("ops");
            batch().forEach(change -> operations.add(change.operation.get()));
        }
    }

    private void take() {
        int bytes = 0;
        while (!unsent.isEmpty() && taken.size() < BATCH_MAX && bytes < BATCH_BYTES_MAX) {
            Map.Entry<Object, Change> first = unsent.entrySet().iterator().next();
            Change change = first.getValue();
            if (change.mustWait.getAsBoolean()) {
                break;
            }

            take(first.getKey());
            bytes += Names.bytes(Json.write(change.operation.get()));
        }
        batchSize = BATCH_MAX;
    }

    /** Moves a change into the new batch. Its {@code onTaken} may take others ahead of it. */
    void take(Object subject) {
        Change change = unsent.remove(subject);
        change.onTaken.run();
        taken.add(change);
    }

    void settle(JsonNode results) {
        List<Change> done = List.copyOf(batch());
        batch().clear();
        if (!done.isEmpty()) {
            seq++;
        }

        for (int index = 0; index < done.size(); index++) {
            done.get(index).onResult.accept(results.path(index));
        }
    }

    /**
     * Halves a batch that was refused as a whole, so that a low limit or one faulty operation does
     * not hold up the others. A single operation gets the refusal as its result.
     *
     * @return false if the request had no operations
     */
    boolean splitBatch(JsonNode refusal) {
        int size = batch().size();
        if (size == 1) {
            taken.remove(0).onResult.accept(refusal);
        } else if (size > 1) {
            batchSize = size / 2;
        }
        return size > 0;
    }

    private List<Change> batch() {
        return taken.subList(0, Math.min(batchSize, taken.size()));
    }
}
