package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;

/** Answer to a call, or the reason why there is none. */
public sealed interface CallResult {
    /** Connection that has answered, with the ID of the call and the revision of its grant. */
    record Answerer(String id, String connection, String gateway, long granted) { }

    /** One of several connections that match a call. The device may be null. */
    record Candidate(String connection, String device) { }

    /** The handler of the client has returned. */
    record Reply(JsonNode reply, Answerer answerer) implements CallResult { }

    /** The handler of the client has failed, or the client has none for the event. */
    record Failure(HandlerException error, Answerer answerer) implements CallResult { }

    /** No client has got the call, and none will. */
    record NotSent(String reason, SwitchboardException error) implements CallResult {
        /** With the reason {@code several_connections}: up to 16 of them. */
        public List<Candidate> connections() {
            return Json.list(error.body().path("connections"),
                    one -> new Candidate(Json.text(one, "connection"), Json.text(one, "device")));
        }
    }

    /** The client may have carried out the call. */
    record Unknown(String reason, SwitchboardException error) implements CallResult { }
}
