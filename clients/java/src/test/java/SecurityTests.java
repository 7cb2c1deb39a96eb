import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import org.junit.jupiter.api.Test;
import switchboard.service.Registry;
import switchboard.service.Service;
import switchboard.service.SwitchboardException;
import switchboard.service.User;

/** A cluster with TLS and keys. */
final class SecurityTests extends Fixture {
    @Test
    void theStreamAndTheServiceTrustTheAuthorityOfTheirContext() throws Exception {
        Path parent = folder();
        String api = "https://" + ownCluster(parent, "--secure").path("api").asText();
        Path data = dataIn(parent);
        String key = Files.readString(data.resolve("credentials/key")).strip();
        SSLContext context = trusting(data.resolve("credentials/ca.pem"));
        Registry registry = owned(settings(api).key(key).sslContext(context).build());
        Inbox ann = connect(registry, "ann", new Inbox());
        Service secured = owned(Service.builder(api).key(key).sslContext(context).attempt(PATIENCE)
                .deadline(PATIENCE).build());
        equal(1, await(secured.pushToUser("ann", patient(7))).delivered());
        equal(7, next(ann.messages).data().asInt());

        eventually("a registry without that context logs the cause", () -> {
            // On a stalled machine the first round times out, and its line stays the only one.
            log.clear();
            try (Registry untrusting = settings(api).key(key).build()) {
                untrusting.ready();
                eventually("it logs a line", () -> !log.isEmpty());
                return log.toString().contains("certif");
            }
        });
    }

    @Test
    void everyAddressOfANameIsVerifiedByThatName() throws Exception {
        Path parent = folder();
        String api = "https://" + ownCluster(parent, "--secure").path("api").asText();
        Path data = dataIn(parent);
        String key = Files.readString(data.resolve("credentials/key")).strip();
        SSLContext context = trusting(data.resolve("credentials/ca.pem"));

        // The certificate has this name, and none of these addresses.
        HostName host = owned(new HostName("localhost"));
        host.addSilent();
        host.addRefusing();
        Relay relay = host.addRelay(api);
        String url = host.url("https");
        Service.Builder settings = Service.builder(url).key(key).sslContext(context).deadline(WAIT);
        Service secured = owned(settings.build());
        CompletableFuture<User> lookup = secured.user("nobody");
        Inbox ann = connect(owned(settings(url).key(key).sslContext(context).build()), "ann", new Inbox());
        equal(false, await(lookup).online());
        String large = "x".repeat(500_000);
        equal(1, await(secured.pushToUser("ann", patient(large))).delivered());
        equal(large, next(ann.messages).data().asText());
        awaitStream(secured, relay);

        HostName other = owned(new HostName());
        other.addRelay(api);
        other.addRelay(api);
        Registry misled = owned(settings(other.url("https")).key(key).sslContext(context).build());
        misled.ready();
        eventually("another name is refused", () -> String.valueOf(misled.status().error()).contains("DNS name"));
    }

    @Test
    void theStreamOfAServiceHasTheRightsOfItsKeyUntilTheRevocation() throws Exception {
        Path parent = folder();
        String api = "https://" + ownCluster(parent, "--secure").path("api").asText();
        Path data = dataIn(parent);
        SSLContext context = trusting(data.resolve("credentials/ca.pem"));
        String key = keys(api, data, "create", "acme", "--role", "read", "--user", "acme:*");

        Relay relay = owned(new Relay(api));
        Service acme = owned(Service.builder(relay.url.replace("http:", "https:")).key(key).sslContext(context)
                .attempt(PATIENCE).deadline(PATIENCE).build());
        awaitStream(acme, relay);

        equal("forbidden", failure(SwitchboardException.class, () -> acme.user("bob")).code());
        equal("forbidden", failure(SwitchboardException.class, () -> acme.pushToUser("acme:ann", patient(0))).code());
        keys(api, data, "revoke", "acme", "--yes");
        equal("unauthorized", failure(SwitchboardException.class, () -> acme.user("acme:ann")).code());
    }

    /** TLS hides the traffic, but not its size. */
    private static void awaitStream(Service service, Relay relay) throws Exception {
        eventually("a lookup is too short for an HTTP request", () -> {
            relay.sent.setLength(0);
            await(service.user("acme:ann"));
            return relay.sent.length() > 0 && relay.sent.length() < 128;
        });
    }

    /** Runs {@code switchboard keys} with the first key, and returns its output. */
    private String keys(String api, Path data, String... arguments) throws Exception {
        ProcessBuilder command = new ProcessBuilder(Environment.program(), "keys");
        command.command().addAll(List.of(arguments));
        command.command().addAll(List.of("--api", api, "--key-file", data.resolve("credentials/key").toString(),
                "--ca-file", data.resolve("credentials/ca.pem").toString()));
        command.environment().keySet().removeIf(name -> name.startsWith("SWITCHBOARD_"));

        Process process = start(command);
        equal(0, await(process.onExit()).exitValue());
        return process.inputReader().readLine();
    }

    private static Path dataIn(Path parent) {
        return parent.toFile().listFiles((folder, name) -> name.startsWith("switchboard-dev-"))[0].toPath();
    }

    private static SSLContext trusting(Path authority) throws Exception {
        KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        try (InputStream pem = Files.newInputStream(authority)) {
            store.setCertificateEntry("cluster", CertificateFactory.getInstance("X.509").generateCertificate(pem));
        }
        TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(store);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        return context;
    }
}
