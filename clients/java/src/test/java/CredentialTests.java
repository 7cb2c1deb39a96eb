import com.fasterxml.jackson.databind.JsonNode;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;
import org.junit.jupiter.api.Test;
import switchboard.service.Registry;
import switchboard.service.Rights;
import switchboard.service.Service;
import switchboard.service.SwitchboardException;
import switchboard.service.TokenSigner;
import switchboard.service.TopicRights;

/** Secrets, tokens, and the ways of a key. */
final class CredentialTests extends Fixture {
    private static final String FIRST = "first-".repeat(6);
    private static final String SECOND = "second-".repeat(6);
    private static final String KEY = "swk_hush";
    private static final String REMEDY = "use https://";

    private static final String PUBLIC = """
            1.0.0.0 9.255.255.255 11.0.0.0 100.63.255.255 100.128.0.0 169.253.0.1 172.15.255.255
            172.32.0.0 192.0.1.0 192.169.0.0 198.17.255.255 198.20.0.0 223.255.255.255 [2000::1]
            [3fff::1] [::ffff:203.0.113.7] [64:ff9b::cb00:7107]""";
    private static final String PRIVATE = """
            0.0.0.0 10.255.255.255 100.64.0.0 100.127.255.255 127.0.0.1 169.254.0.1 172.16.0.0
            172.31.255.255 192.0.0.255 192.168.0.1 198.18.0.0 198.19.255.255 224.0.0.0 255.255.255.255
            [::1] [fd00::1] [fe80::1] [4000::1] [::ffff:10.0.0.1] [64:ff9b::a00:1]""";

    /** Commands that give a new network namespace a public address. */
    private static final String NETWORK = "ip link set lo up && ip address add 203.0.113.7/32 dev lo";

    @Test
    void theFirstSecretOfAFileSignsAndAnyOtherValueIsTheSecretItself() throws Exception {
        String file = "#" + SECOND + "\r\n\r\n  " + FIRST + "  # since May\r\n" + SECOND + "\r\n";
        Map<String, String> cases = Map.of(
                Character.toString(0xFEFF) + file, FIRST,
                FIRST + "#7\n", FIRST + "#7",
                "a phrase " + FIRST + "\n", "a phrase " + FIRST,
                " #" + FIRST, " #" + FIRST);
        for (Map.Entry<String, String> one : cases.entrySet()) {
            checkSecret(TokenSigner.ofSecret(one.getKey()), one.getValue().getBytes(StandardCharsets.UTF_8));
        }

        byte[] binary = ("ÿ\n" + FIRST).getBytes(StandardCharsets.ISO_8859_1);
        checkSecret(TokenSigner.ofSecret(binary), binary);
    }

    @Test
    void anUnfitLineIsAnErrorWithItsNumberAndWithoutItsText() {
        for (String form : List.of(";X", "//X", "-----X", "{{X", "${X", "<%X", "a\0X", "two X", "\"X\"", "'X'", "X:",
                "=".repeat(40), "second-")) {
            String file = "# tokens\n" + FIRST + "\n" + form.replace("X", SECOND) + "\n";
            String message = failure(IllegalArgumentException.class, () -> TokenSigner.ofSecret(file)).getMessage();
            check(message.startsWith("secret: line 3 ") && !message.contains("second-"), message);
        }
        failure(IllegalArgumentException.class, () -> TokenSigner.ofSecret("#" + FIRST + "\n"));
    }

    @Test
    void tokensHaveATopicRightsToPresenceAndAPlausibleLifetime() throws Exception {
        TokenSigner signer = TokenSigner.ofSecret(FIRST);
        JsonNode claims = claimsOf(signer.subscription("alice", "dm:*"));
        equal("dm:*", claims.path("topic").asText());
        check(!claims.has("subscribe") && !claims.has("presence"), "the token has no further rights");
        claims = claimsOf(signer.subscription("alice", "dm:*", TopicRights.defaults().presence()));
        equal(json("true"), claims.path("presence"));
        failure(IllegalArgumentException.class, () -> signer.subscription("alice", ""));

        claims = claimsOf(signer.connection("alice", Rights.defaults().presenceIn("room:*")));
        equal(json("[\"room:*\"]"), claims.path("presence"));
        Rights.defaults().ttl(Duration.ofDays(400));
        failure(IllegalArgumentException.class, () -> Rights.defaults().ttl(Duration.ofDays(401)));
    }

    /** A new service opens no connection. */
    @Test
    void credentialsWithoutTlsAreRefusedForAPublicAddress() {
        for (String host : PUBLIC.split("\\s+")) {
            for (Service.Builder settings : List.of(
                    Service.builder("http://" + host).key(KEY), Service.builder("http://proxy:hush@" + host))) {
                check(failure(IllegalArgumentException.class, settings::build).getMessage().contains(REMEDY), host);
            }
        }

        owned(Service.builder(urls("https://", PUBLIC)).key(KEY).build());
        owned(Service.builder(urls("http://", PUBLIC)).build());
        owned(Service.builder(urls("http://", PRIVATE)).key(KEY).build());
    }

    /** {@code HttpClient} has no dialer to replace, so {@link Isolated} has its own network. */
    @Test
    void requestsAndStreamsWithAKeyDialNoPublicAddressOfAName() throws Exception {
        if (start(new ProcessBuilder("sh", "-c", "unshare -rn sh -c '" + NETWORK + "'")).waitFor() != 0) {
            Environment.skip("the test of public addresses needs network namespaces and the program ip");
        }

        Path hosts = Files.writeString(folder().resolve("hosts"), "203.0.113.7 public mixed\n127.0.0.1 mixed\n");
        Process isolated = start(new ProcessBuilder("unshare", "-rn", "sh", "-c", NETWORK + " && exec \"$@\"", "sh",
                Path.of(System.getProperty("java.home"), "bin", "java").toString(), "-Djdk.net.hosts.file=" + hosts,
                "-cp", System.getProperty("java.class.path"), Isolated.class.getName()));
        equal("passed", lineOf(isolated, "passed"));
    }

    @Test
    void aKeyComesFromTheContentOfItsFileFollowsNoRedirectAndShowsNowhere() throws Exception {
        String key = "# chat\n" + KEY + "\n";
        Relay relay = owned(new Relay(owned(new Stub("307 Elsewhere\r\nLocation: " + apis[0], "", "")).url));
        Service keyed = owned(Service.builder(relay.url).key(key).attempt(PATIENCE).deadline(PATIENCE).build());
        Throwable error = keyed.user("alice").handle((user, failure) -> failure).get();
        Registry registry = owned(settings(relay.url).key(key).build());
        registry.ready();
        eventually("the log names the redirect", () -> log.toString().contains("307"));

        check(String.valueOf(error).contains("307"), "the request ends at the redirect");
        check(relay.sent.toString().contains("Bearer " + KEY + "\r\n"), "the request has the key");
        check(!List.of(keyed, registry, registry.status(), error, log).toString().contains("hush"), "no key shows");
        failure(IllegalArgumentException.class, () -> Service.builder(relay.url).key(key + KEY));
    }

    @Test
    void the404OfAProxyIsAnOutageAndNoRefusalOfTheKey() throws Exception {
        Registry registry = owned(settings(owned(new Stub("404 Not Found", "no route", "")).url).build());
        equal(true, await(registry.mayServe(registry.register("alice", new Inbox()))));
    }

    private static void checkSecret(TokenSigner signer, byte[] secret) throws Exception {
        String[] parts = signer.connection("alice").split("\\.");
        Mac mac = Mac.getInstance("HmacSHA256");
        mac.init(new SecretKeySpec(secret, "HmacSHA256"));
        byte[] signature = mac.doFinal((parts[0] + "." + parts[1]).getBytes(StandardCharsets.US_ASCII));
        equal(Base64.getUrlEncoder().withoutPadding().encodeToString(signature), parts[2]);
    }

    private static JsonNode claimsOf(String token) throws Exception {
        return JSON.readTree(Base64.getUrlDecoder().decode(token.split("\\.")[1]));
    }

    private static String urls(String scheme, String hosts) {
        return scheme + hosts.replaceAll("\\s+", "," + scheme);
    }

    /** Program for a network namespace that has the public address on its loopback interface. */
    static final class Isolated {
        private Isolated() { }

        public static void main(String[] arguments) throws Exception {
            try (ServerSocket exposed = new ServerSocket(8100, 128, InetAddress.getByName("203.0.113.7"));
                    ServerSocket own = new ServerSocket(8100, 128, InetAddress.getByName("127.0.0.1"));
                    Service service = Service.builder("http://public:8100").key(KEY).deadline(Duration.ofSeconds(2))
                            .build();
                    Service mixed = Service.builder("http://mixed:8100").key(KEY).build();
                    Registry registry = settings("http://public:8100").key(KEY).build()) {
                var dialed = inThread(exposed::accept);

                Exception error = failure(SwitchboardException.class, () -> await(service.user("alice")));
                check(error.toString().contains(REMEDY), error.toString());
                registry.ready();
                eventually("the registry names the remedy", () -> ("" + registry.status().error()).contains(REMEDY));
                mixed.user("alice");
                await(inThread(own::accept)).close();

                System.out.println(dialed.isDone() ? "failed" : "passed");
            }
        }
    }
}
