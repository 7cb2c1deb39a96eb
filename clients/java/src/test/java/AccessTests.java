import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import switchboard.service.Ban;
import switchboard.service.Logout;
import switchboard.service.MessageRule;
import switchboard.service.Registry;
import switchboard.service.Rights;
import switchboard.service.Service;
import switchboard.service.TokenSigner;

/** Publishing, logouts, bans and message rules, in a cluster with client tokens. */
final class AccessTests extends Fixture {
    private static final String SECRET = "a secret of at least thirty-two bytes";
    private static final String USER = "a/b +é";

    @Test
    void rightsOfClientsAndMessageRulesTakeEffect() throws Exception {
        JsonNode gateway = ownCluster("--client-token-hmac-secret-key", SECRET);
        String api = "http://" + gateway.path("api").asText();
        Service service = service(api);
        Registry registry = owned(settings(api).build());
        Inbox plain = connect(registry, "plain", new Inbox());
        equal(true, await(registry.join(plain.registration, "room:7")));
        eventually("the directory has the topic", () -> await(service.members("room:7")).members().size() == 1);

        Browser browser = publisher(gateway);
        browser.send("{\"type\":\"publish\",\"id\":1,\"topic\":\"room:7\"}");
        equal("ok", browser.next("re", "1").path("type").asText());
        browser.send("{\"type\":\"publish\",\"id\":2,\"topic\":\"hall\"}");
        equal("forbidden", browser.next("re", "2").path("code").asText());

        // A socket without the method `published` gets only the push of the service.
        await(service.pushToTopic("room:7", patient(7)));
        equal("7", plain.next());

        Instant until = Instant.now().plusSeconds(3600).truncatedTo(ChronoUnit.SECONDS);
        Logout logout = await(service.logout(USER, null, until));
        equal(List.of(USER, until), List.of(logout.user(), logout.until()));
        equal(4001, browser.next("type", "goodbye").path("code").asInt());

        browser = publisher(gateway);
        Ban ban = await(service.ban(USER, until, "spam")).ban();
        equal(new Ban(USER, until, "spam", ban.revision()), ban);
        equal(4003, browser.next("type", "goodbye").path("code").asInt());
        Ban forever = await(service.ban("mallory")).ban();
        equal(new Ban("mallory", null, null, forever.revision()), forever);
        equal(List.of(ban, forever), await(service.bans()));
        equal(Optional.of(ban), await(service.banOf(USER)));
        equal(true, await(service.unban(USER)));
        equal(false, await(service(deadAddress(), api).unban(USER)));
        equal(Optional.empty(), await(service.banOf(USER)));
        changeRules(service);
    }

    private static void changeRules(Service service) throws Exception {
        for (MessageRule preset : await(service.messageRules())) {
            equal(true, await(service.deleteMessageRule(preset.name())));
        }
        MessageRule rule = MessageRule.named("rooms").forTopics("room:*").count(5).age(Duration.ofMillis(59_500));
        MessageRule stored = rule.forUsers().age(Duration.ofMinutes(1)).bytes(1 << 20);
        equal(stored, await(service.setMessageRule(rule)));
        equal(List.of(stored), await(service.messageRules()));
        equal(stored.forUsers("*"), await(service.setMessageRule(MessageRule.named("rooms").forUsers("*"))));
        equal(stored, await(service.setMessageRule(MessageRule.named("rooms").forUsers())));
        equal(true, await(service.deleteMessageRule("rooms")));
        equal(false, await(service.deleteMessageRule("rooms")));
    }

    private Browser publisher(JsonNode gateway) throws Exception {
        String token = TokenSigner.ofSecret(SECRET).connection(USER, Rights.defaults().publish("room:*"));
        Browser browser = owned(Browser.open("ws://" + gateway.path("clients").asText() + "/ws?token=" + token));
        browser.next("type", "welcome");
        return browser;
    }
}
