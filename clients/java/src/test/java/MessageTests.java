import com.fasterxml.jackson.databind.node.BinaryNode;
import java.time.Duration;
import java.util.List;
import java.util.stream.Collectors;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import switchboard.service.InboxState;
import switchboard.service.MessageRange;
import switchboard.service.MessageRule;
import switchboard.service.Messages;
import switchboard.service.Push;
import switchboard.service.Service;
import switchboard.service.StoredMessage;
import switchboard.service.SwitchboardException;
import switchboard.service.Watch;
import switchboard.service.WatchEvent;
import switchboard.service.WatchOptions;

/** Stored messages: confirmations, reads in both directions, and the deletion of one message. */
final class MessageTests extends Fixture {
    /** Name of a user, a topic and their rule. */
    private static final String NAME = "stored.1";
    private static final MessageRule RULE = MessageRule.named(NAME);
    private static final MessageRange ALL = MessageRange.all();

    private Service own;

    @BeforeEach
    void setRule() throws Exception {
        own = service("http://" + ownCluster().path("api").asText());
        await(own.setMessageRule(RULE.forUsers(NAME).forTopics(NAME).bytes(8 << 20)));
    }

    @Test
    void anInboxReportsItsUnconfirmedMessages() throws Exception {
        await(own.setMessageRule(RULE.unconfirmedAfter(Duration.ofMillis(1)).count(9)));
        equal(Duration.ofSeconds(1), await(own.setMessageRule(RULE)).unconfirmedAfter());

        Watch watch = await(own.watch(WatchOptions.defaults().types(WatchEvent.INBOX_UNCONFIRMED)));
        String position = await(own.pushToUser(NAME, Push.of("a", 1).store(true))).position().orElseThrow();
        WatchEvent event = await(inThread(() -> watch.iterator().next()));
        equal(List.of(NAME, position, 1L), List.of(event.user(), event.position(), event.count()));
        equal(null, await(own.setMessageRule(RULE.unconfirmedAfter(Duration.ZERO))).unconfirmedAfter());

        byte[] bytes = {0, -1};
        await(own.pushToUser(NAME, Push.of("b", bytes).store(true)));
        equal(2L, await(own.userMessages(NAME, ALL.last(0))).unconfirmed());
        equal(new InboxState(position, 1), await(own.confirmUserMessages(NAME, position)));

        Messages rest = await(own.userMessages(NAME, ALL.sinceConfirmed()));
        StoredMessage message = rest.messages().get(0);
        equal(List.of("b", position, new BinaryNode(bytes)), List.of(events(rest), rest.confirmed(), message.data()));
        equal(new InboxState(rest.position(), 0), await(own.confirmUserMessages(NAME, message.id())));

        equal(true, await(own.deleteUserMessage(NAME, message.id())));
        equal("a", events(await(own.userMessages(NAME, ALL))));
    }

    @Test
    void aReadJoinsItsPagesAndPassesADeletedMessage() throws Exception {
        // A page has room for two of these messages.
        for (String event : "abcdef".split("")) {
            await(own.pushToTopic(NAME, Push.of(event, "x".repeat(400_000))));
        }
        String end = read(ALL.last(3), "def", false);
        String middle = read(ALL.before(end).limit(3), "cde", true);
        read(ALL.before(middle).last(3), "ab", false);
        read(ALL.since(middle).last(1), "def", false);
        failure(SwitchboardException.class, () -> await(own.topicMessages(NAME, ALL.before(end).since(middle))));
        equal(false, await(own.topicMessages(NAME, ALL.since("1-00000000"))).recovered());

        failure(IllegalArgumentException.class, () -> own.deleteTopicMessage(NAME, ""));
        failure(IllegalArgumentException.class, () -> own.deleteUserMessage(NAME, null));
        for (String dots : List.of(".", "..")) {
            failure(SwitchboardException.class, () -> await(own.deleteTopicMessage(NAME, dots)));
        }
        equal(true, await(own.deleteTopicMessage(NAME, middle)));
        read(ALL.before(end), "abde", false);
        read(ALL.limit(3), "abd", true);
        equal(false, await(own.deleteTopicMessage(NAME, middle)));
    }

    /** Checks a read of the topic, and returns its position. */
    private String read(MessageRange range, String events, boolean more) throws Exception {
        Messages found = await(own.topicMessages(NAME, range));
        equal(List.of(events, more, true), List.of(events(found), found.more(), found.recovered()));
        return found.position();
    }

    private static String events(Messages read) {
        return read.messages().stream().map(StoredMessage::event).collect(Collectors.joining());
    }
}
