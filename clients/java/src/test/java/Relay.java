import java.io.IOException;
import java.io.InputStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.SocketException;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.regex.Pattern;

/**
 * TCP relay in front of one API, which loses responses and connections on demand. It names a longer
 * heartbeat in each hello, so that a stream does not count as silent before a test ends it.
 */
final class Relay implements AutoCloseable {
    /** What happens to the traffic. */
    enum Mode {
        OPEN,
        /** Requests pass, and the first bytes of a response end its connection. */
        BREAK_RESPONSES,
        /** Requests pass, and responses vanish. */
        DROP_RESPONSES,
        /** New connections are closed at once. */
        REFUSE
    }

    private static final String HANDSHAKE = "/v1/sessions:stream?session=false";
    private static final String REFUSAL = "HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";

    final String url;
    /** Bytes of all requests. */
    final StringBuffer sent = new StringBuffer();
    final AtomicLong refusals = new AtomicLong();
    volatile Mode mode = Mode.OPEN;
    volatile boolean refusesUpgrades;
    /** Whether each hello names 1 as {@code pushes_max}. */
    volatile boolean allowsOneOpenFrame;

    private final ServerSocket listener;
    private final Set<Socket> sockets = ConcurrentHashMap.newKeySet();

    Relay(String api) throws IOException {
        this(api, new ServerSocket(0, 128, InetAddress.getLoopbackAddress()));
    }

    Relay(String api, ServerSocket listener) {
        this.listener = listener;
        url = "http://" + listener.getInetAddress().getHostAddress() + ":" + listener.getLocalPort();
        new Thread(() -> accept(URI.create(api))).start();
    }

    /** Number of the handshakes of services in {@link #sent}. */
    long handshakes() {
        return count(HANDSHAKE);
    }

    /** Number of all other HTTP requests there. */
    long requests() {
        return count(" HTTP/1.1\r\n") - handshakes();
    }

    boolean isIdle() {
        return sockets.stream().allMatch(Socket::isClosed);
    }

    private long count(String part) {
        return Pattern.compile(part, Pattern.LITERAL).matcher(sent.toString()).results().count();
    }

    /** Ends all connections, and refuses new ones. */
    void cut() throws IOException {
        mode = Mode.REFUSE;
        for (Socket socket : sockets) {
            reset(socket);
        }
    }

    @Override
    public void close() throws IOException {
        listener.close();
        cut();
    }

    /** The JDK's WebSocket misses an orderly end that comes while it passes a message on. */
    private static void reset(Socket socket) throws IOException {
        try (socket) {
            socket.setSoLinger(true, 0);
        } catch (SocketException closed) {
            // The connection has ended before.
        }
    }

    private void accept(URI api) {
        try {
            while (true) {
                Socket client = listener.accept();
                sockets.add(client);
                if (mode == Mode.REFUSE) {
                    refusals.incrementAndGet();
                    client.close();
                } else {
                    connect(client, api);
                }
            }
        } catch (IOException closed) {
            // The test is over.
        }
    }

    private void connect(Socket client, URI api) throws IOException {
        try {
            Socket server = new Socket(api.getHost(), api.getPort());
            new Thread(() -> copy(client, server, true)).start();
            new Thread(() -> copy(server, client, false)).start();
        } catch (SocketException stopped) {
            reset(client);
        }
    }

    private void copy(Socket from, Socket to, boolean isRequest) {
        try (from; to) {
            to.setTcpNoDelay(true);
            InputStream input = from.getInputStream();
            byte[] buffer = new byte[1 << 16];
            for (int length = input.read(buffer); length > 0; length = input.read(buffer)) {
                Mode now = isRequest ? Mode.OPEN : mode;
                String text = new String(buffer, 0, length, StandardCharsets.ISO_8859_1);
                if (isRequest) {
                    sent.append(text);
                }
                if (refusesUpgrades && text.contains(HANDSHAKE)) {
                    refusals.incrementAndGet();
                    from.getOutputStream().write(REFUSAL.getBytes(StandardCharsets.ISO_8859_1));
                    return;
                }
                if (now == Mode.OPEN) {
                    to.getOutputStream().write(withOwnLimits(text).getBytes(StandardCharsets.ISO_8859_1));
                } else if (now != Mode.DROP_RESPONSES) {
                    return;
                }
            }
        } catch (IOException closed) {
            // The other direction has ended the connection.
        }
    }

    /** The text keeps its length, which the header of its frame has. */
    private String withOwnLimits(String text) {
        String patient = text.replace("\"heartbeat_ms\":1000", "\"heartbeat_ms\":9999");
        return allowsOneOpenFrame ? patient.replace("\"pushes_max\":16384", "\"pushes_max\":    1") : patient;
    }
}
