import com.fasterxml.jackson.databind.JsonNode;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.Key;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import org.junit.jupiter.api.Test;
import switchboard.service.Connection;
import switchboard.service.Policy;
import switchboard.service.Rights;
import switchboard.service.TokenSigner;

/** Tokens, judged by a gateway of a cluster of their own. */
final class TokenTests extends Fixture {
    private static final String SECRET = "a secret of at least thirty-two bytes";

    @Test
    void aGatewayAcceptsEveryKindOfKey() throws Exception {
        Path folder = folder();
        List<TokenSigner> signers = new ArrayList<>(List.of(TokenSigner.ofSecret(SECRET)));
        StringJoiner files = new StringJoiner(",");
        for (KeyPair pair : List.of(pair("RSA", 2048), pair("EC", 256), pair("EC", 384), pair("Ed25519", 255))) {
            files.add(Files.writeString(folder.resolve(signers.size() + ".pem"), pem("PUBLIC", pair.getPublic()))
                    .toString());
            signers.add(TokenSigner.ofPrivateKey(pem("PRIVATE", pair.getPrivate())));
        }
        JsonNode gateway = ownCluster("--client-token-hmac-secret-key", SECRET, "--client-token-public-key-file",
                files.toString(), "--client-token-audience", "chat", "--client-token-issuer", "login");
        String url = "ws://" + gateway.path("clients").asText() + "/ws?token=";
        Rights rights =
                Rights.defaults().device("web").meta(Map.of("name", "Ü")).policy(Policy.newestWins().perDevice())
                .subscribe("team:" + TokenSigner.escapePattern("a*") + ":*");
        for (TokenSigner signer : signers) {
            String user = unique("ü");
            Browser browser =
                    owned(Browser.open(url + signer.audience("chat").issuer("login").connection(user, rights)));
            browser.next("type", "welcome");
            Connection connection =
                    await(service("http://" + gateway.path("api").asText()).user(user)).connections().get(0);
            equal(List.of("web", json("{\"name\":\"Ü\"}")), List.of(connection.device(), connection.meta()));
            browser.send("{\"type\":\"subscribe\",\"id\":1,\"topics\":[\"team:a*:7\"]}");
            equal("ok", browser.next("re", "1").path("type").asText());
            browser.send("{\"type\":\"subscribe\",\"id\":2,\"topics\":[\"team:ab:7\"]}");
            equal("error", browser.next("re", "2").path("type").asText());
            browser.send("{\"type\":\"status\",\"id\":4,\"data\":1}");
            equal("forbidden", browser.next("re", "4").path("code").asText());
            String token = signer.audience("chat").issuer("login").subscription(user, "team:ab:7");
            browser.send("{\"type\":\"subscribe\",\"id\":3,\"topics\":[\"team:ab:7\"],\"token\":\"" + token + "\"}");
            equal("ok", browser.next("re", "3").path("type").asText());
        }
    }

    @Test
    void anAppSignsWithItsOwnSecret() throws Exception {
        JsonNode gateway = ownCluster("--client-token-hmac-secret-key", SECRET);
        String api = "http://" + gateway.path("api").asText();
        HttpRequest creation = HttpRequest.newBuilder(URI.create(api + "/v1/apps"))
                .POST(HttpRequest.BodyPublishers.ofString("{\"id\":\"shop\"}")).build();
        JsonNode app = json(HttpClient.newHttpClient().send(creation, HttpResponse.BodyHandlers.ofString()).body());
        // After a linearizable read, the gateway has the app.
        await(service(api).user("nobody"));

        String token = TokenSigner.ofSecret(app.path("secret").asText()).app("shop").connection("ann");
        owned(Browser.open("ws://" + gateway.path("clients").asText() + "/ws?token=" + token)).next("type", "welcome");
    }

    @Test
    void unusableKeysAndNamesAreRefused() {
        failure(IllegalArgumentException.class, () -> TokenSigner.ofSecret("short"));
        failure(IllegalArgumentException.class, () -> TokenSigner.ofPrivateKey(pair("EC", 521).getPrivate()));
        failure(IllegalArgumentException.class,
                () -> TokenSigner.ofPrivateKey(pem("PUBLIC", pair("EC", 256).getPublic())));
        failure(IllegalArgumentException.class, () -> TokenSigner.ofSecret(SECRET).connection(""));
        failure(IllegalArgumentException.class, () -> TokenSigner.escapePattern("{user}"));
    }

    private static KeyPair pair(String algorithm, int bits) throws Exception {
        KeyPairGenerator generator = KeyPairGenerator.getInstance(algorithm);
        generator.initialize(bits);
        return generator.generateKeyPair();
    }

    private static String pem(String kind, Key key) {
        String body = Base64.getMimeEncoder(64, new byte[] {'\n'}).encodeToString(key.getEncoded());
        return "-----BEGIN " + kind + " KEY-----\n" + body + "\n-----END " + kind + " KEY-----\n";
    }
}
