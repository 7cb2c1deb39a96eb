package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.concurrent.CompletionStage;

/**
 * Call for a socket of your server.
 *
 * @param json data of the call, as JSON text
 * @param timeout time for the answer
 * @param granted revision at which the connection was granted
 * @param aborted completes if the call ends without an answer
 */
public record IncomingCall(String id, String event, String json, Duration timeout, long granted,
        CompletionStage<Abort> aborted) {
    /** Reason why a call needs no answer any more. */
    public enum Abort { TIMEOUT, CANCELLED, DISCONNECTED }

    /** Trace context of the call, or null. */
    public Trace trace() {
        return aborted instanceof CallContext context ? context.trace : null;
    }

    /** Data of the call, as a new tree like that of {@link Message#data}. */
    public JsonNode data() {
        return Json.readPayload(json);
    }
}
