package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.concurrent.CompletableFuture;

/** Request that chooses the transport of each of its attempts. */
interface Operation {
    /** Makes one attempt. Cancelling the future gives it up. */
    CompletableFuture<JsonNode> send(Cluster cluster, Endpoint endpoint, long withinMs);
}
