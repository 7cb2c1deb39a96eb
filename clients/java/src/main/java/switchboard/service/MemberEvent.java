package switchboard.service;

/**
 * Arrival or departure in a room.
 *
 * @param type {@code member.joined} or {@code member.left}
 */
public record MemberEvent(String type, String topic, String user) {
    /** Whether the user has come, and not left. */
    public boolean isJoin() {
        return type.equals(Rooms.JOINED);
    }
}
