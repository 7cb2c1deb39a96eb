package switchboard.service;

import java.util.List;

/**
 * Number of the subscribers of a topic.
 *
 * @param atLeast whether there may be more subscribers
 */
public record Topic(String topic, long connections, List<String> gateways, boolean atLeast, long revision) {
    /** Subscriber of a topic. */
    public record Member(String user, String connection) { }

    /** Subscribers of a topic, and the gateways that have subscribers and can't name them. */
    public record Members(List<Member> members, List<String> unknown) { }
}
