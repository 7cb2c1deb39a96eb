import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.StandardSocketOptions;
import java.net.URI;
import java.security.NoSuchAlgorithmException;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import switchboard.service.Registry;

/** One process of the server under test. */
public final class Worker {
    private static final int BACKLOG = 1024;
    private static final int CODE_RESTART = 1012;

    private final Set<Peer> peers = ConcurrentHashMap.newKeySet();
    private final List<String> events = new CopyOnWriteArrayList<>();
    private final Registry registry = settings()
            .onClusterLost(error -> events.add("lost"))
            .onClusterRegained(() -> events.add("regained"))
            .onDrain(() -> peers.forEach(peer -> peer.leave(CODE_RESTART)))
            .onMessage(message -> peers.forEach(peer -> peer.tell(message)))
            .build();

    private Worker() { }

    private static Registry.Builder settings() {
        Registry.Builder settings = Registry.builder(System.getenv("SWITCHBOARD_APIS"))
                .key(System.getenv("SWITCHBOARD_KEY"))
                .app(System.getenv("SWITCHBOARD_APP"))
                .lease(Duration.ofMillis(Long.parseLong(System.getenv("LEASE_MS"))));
        String reattachMs = System.getenv("REATTACH_MS");
        return reattachMs == null ? settings : settings.reattach(Duration.ofMillis(Long.parseLong(reattachMs)));
    }

    public static void main(String[] arguments) throws IOException {
        new Worker().listen(URI.create("ws://" + System.getenv("LISTEN")));
    }

    private void listen(URI address) throws IOException {
        Runtime.getRuntime().addShutdownHook(new Thread(registry::close));
        registry.ready();

        try (ServerSocket listener = new ServerSocket()) {
            listener.setOption(StandardSocketOptions.SO_REUSEPORT, true);
            listener.bind(new InetSocketAddress(address.getHost(), address.getPort()), BACKLOG);
            while (true) {
                Socket socket = listener.accept();
                new Thread(() -> serve(socket)).start();
            }
        }
    }

    private void serve(Socket socket) {
        try (socket) {
            new Peer(registry, events, new Wire(socket)).serve(peers);
        } catch (IOException gone) {
            // The peer has unregistered itself.
        } catch (NoSuchAlgorithmException error) {
            throw new IllegalStateException("every JVM has SHA-1", error);
        }
    }
}
