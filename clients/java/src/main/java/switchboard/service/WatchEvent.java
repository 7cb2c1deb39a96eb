package switchboard.service;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Instant;

/**
 * Change in the directory, or a gap. Fields that its type lacks are null or 0.
 *
 * @param type kind of the change, such as {@code user.online}, or {@code compacted} for a gap
 * @param mark position from which another watch can continue
 * @param n position in the revision
 * @param oldestRevision end of a gap
 * @param cause in the {@code gateway.down} of a server: {@code closed}, {@code crashed},
 *     {@code cut_off} or {@code key_revoked}
 * @param position in {@link #INBOX_UNCONFIRMED}: position of the newest overdue message
 * @param count number of unconfirmed messages up to that position
 */
public record WatchEvent(String type, String mark, long revision, long n, Instant at, String user, String connection,
        String gateway, long epoch, long granted, String device, String reason, String topic, JsonNode meta,
        long metaVersion, long oldestRevision, String cause, String position, long count) {
    /** Type for a new member of a topic with a {@link MemberRule}. */
    public static final String MEMBER_JOINED = "member.joined";

    /** Type for the departure of a member. */
    public static final String MEMBER_LEFT = "member.left";

    /** Type for a topic that gets its first member. */
    public static final String TOPIC_OCCUPIED = "topic.occupied";

    /** Type for a topic that has lost its last member. */
    public static final String TOPIC_VACATED = "topic.vacated";

    /** Type for messages of an inbox that no client has confirmed in time. */
    public static final String INBOX_UNCONFIRMED = "inbox.unconfirmed";

    private static final String COMPACTED = "compacted";

    /** Event that is not about an inbox. */
    public WatchEvent(String type, String mark, long revision, long n, Instant at, String user, String connection,
            String gateway, long epoch, long granted, String device, String reason, String topic, JsonNode meta,
            long metaVersion, long oldestRevision, String cause) {
        this(type, mark, revision, n, at, user, connection, gateway, epoch, granted, device, reason, topic, meta,
                metaVersion, oldestRevision, cause, null, 0);
    }

    /** Whether changes are missing, so that you have to read the current state again. */
    public boolean isCompacted() {
        return type.equals(COMPACTED);
    }

    static WatchEvent of(JsonNode line) {
        String revision = Json.required(line, "revision").asText();
        String position = line.has("n") ? revision + "." + line.get("n").asText() : revision;
        return of(Json.required(line, "type").asText(), line.path("mark").asText(position), line);
    }

    static WatchEvent gap(long oldestRevision) {
        return of(COMPACTED, Long.toString(oldestRevision), Json.object().put("oldest_revision", oldestRevision));
    }

    private static WatchEvent of(String type, String mark, JsonNode line) {
        return new WatchEvent(type, mark, line.path("revision").asLong(), line.path("n").asLong(),
                Json.time(line, "at"), Json.text(line, "user"), Json.text(line, "connection"),
                Json.text(line, "gateway"), line.path("epoch").asLong(), line.path("granted").asLong(),
                Json.text(line, "device"), Json.text(line, "reason"), Json.text(line, "topic"), line.get("meta"),
                line.path("meta_version").asLong(), line.path("oldest_revision").asLong(), Json.text(line, "cause"),
                Json.text(line, "position"), line.path("count").asLong());
    }
}
