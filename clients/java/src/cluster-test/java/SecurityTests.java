import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import switchboard.service.Registry;
import switchboard.service.Service;

/** A cluster with TLS and keys. */
final class SecurityTests extends Fixture {
    void theStreamAndTheServiceTrustTheAuthorityOfTheirContext() throws Exception {
        Path parent = folder();
        String api = "https://" + ownCluster(parent, "--secure").path("api").asText();
        Path data = parent.toFile().listFiles((folder, name) -> name.startsWith("switchboard-dev-"))[0].toPath();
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
