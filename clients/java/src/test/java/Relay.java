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

    final String url;
    /** Bytes of all requests. */
    final StringBuffer sent = new StringBuffer();
    final AtomicLong refusals = new AtomicLong();
    volatile Mode mode = Mode.OPEN;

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
                    Socket server = new Socket(api.getHost(), api.getPort());
                    new Thread(() -> copy(client, server, true)).start();
                    new Thread(() -> copy(server, client, false)).start();
                }
            }
        } catch (IOException closed) {
            // The test is over.
        }
    }

    private void copy(Socket from, Socket to, boolean isRequest) {
        try (from; to) {
            to.setTcpNoDelay(true);
            InputStream input = from.getInputStream();
            byte[] buffer = new byte[1 << 16];
            for (int length = input.read(buffer); length > 0; length = input.read(buffer)) {
                Mode now = isRequest ? Mode.OPEN : mode;
                if (isRequest) {
                    sent.append(new String(buffer, 0, length, StandardCharsets.ISO_8859_1));
                }
                if (now == Mode.OPEN) {
                    to.getOutputStream().write(withLongHeartbeat(buffer, length));
                } else if (now != Mode.DROP_RESPONSES) {
                    return;
                }
            }
        } catch (IOException closed) {
            // The other direction has ended the connection.
        }
    }

    private static byte[] withLongHeartbeat(byte[] buffer, int length) {
        String text = new String(buffer, 0, length, StandardCharsets.ISO_8859_1);
        return text.replace("\"heartbeat_ms\":1000", "\"heartbeat_ms\":9999").getBytes(StandardCharsets.ISO_8859_1);
    }
}
