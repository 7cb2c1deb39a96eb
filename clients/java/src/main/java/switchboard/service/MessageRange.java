package switchboard.service;

import java.util.Map;
import java.util.TreeMap;

/** Start and length of a read of stored messages. Immutable: each option returns a copy. */
public final class MessageRange {
    private static final int PAGE = 1000;

    private final String since;
    private final String before;
    private final Integer last;
    private final int limit;

    private MessageRange(String since, String before, Integer last, int limit) {
        this.since = since;
        this.before = before;
        this.last = last;
        this.limit = limit;
    }

    /** All retained messages. */
    public static MessageRange all() {
        return new MessageRange(null, null, null, Integer.MAX_VALUE);
    }

    /** Only the messages after this position, unless it is null. It wins over {@link #last}. */
    public MessageRange since(String position) {
        return new MessageRange(position, before, last, limit);
    }

    /** Only the messages of an inbox that are not confirmed. */
    public MessageRange sinceConfirmed() {
        return since("confirmed");
    }

    /**
     * Only the newest messages before the one with this position or ID, unless it is null. It
     * excludes {@link #since}.
     */
    public MessageRange before(String position) {
        return new MessageRange(since, position, last, limit);
    }

    /** Only this many newest messages. 0 gives the current position and the confirmations. */
    public MessageRange last(int messages) {
        return new MessageRange(since, before, messages, limit);
    }

    /** Maximum number of messages. */
    public MessageRange limit(int messages) {
        return new MessageRange(since, before, last, messages);
    }

    boolean isBackwards() {
        return before != null;
    }

    /** Maximum number of messages in all pages. */
    int wanted() {
        return since != null || last == null || last == 0 ? limit : Math.min(limit, last);
    }

    /** Part of the range that its first page has left. */
    MessageRange rest(Messages page) {
        MessageRange rest = all().limit(wanted() - page.messages().size());
        return isBackwards() ? rest.before(page.position()) : rest.since(page.position());
    }

    /** Query of the first page. */
    String query() {
        Map<String, String> parameters = new TreeMap<>();
        parameters.put("limit", Integer.toString(Math.min(PAGE, wanted())));
        if (before != null) {
            parameters.put("before", before);
        }

        if (since != null) {
            parameters.put("since", since);
        } else if (last != null) {
            parameters.put("last", last.toString());
        }
        return Names.query(parameters);
    }
}
