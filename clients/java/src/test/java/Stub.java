import java.io.IOException;
import java.io.OutputStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.CompletableFuture;

/** HTTP server with one response that a cluster gives only by accident. */
final class Stub implements AutoCloseable {
    private static final long TRICKLE_MS = 20;

    final String url;
    /** Completes when a client has closed its connection before the end of a response. */
    final CompletableFuture<Void> abandoned = new CompletableFuture<>();

    private final ServerSocket listener = new ServerSocket(0, 128, InetAddress.getLoopbackAddress());

    /** Unless {@code filler} is empty, it follows the body again and again. */
    Stub(String status, String body, String filler) throws IOException {
        url = "http://127.0.0.1:" + listener.getLocalPort();
        int length = filler.isEmpty() ? body.length() : 1_000_000;
        String response = "HTTP/1.1 " + status + "\r\nConnection: close\r\nContent-Length: " + length + "\r\n\r\n";

        Fixture.inThread(() -> {
            while (true) {
                answer(listener.accept(), response + body, filler);
            }
        });
    }

    @Override
    public void close() throws IOException {
        listener.close();
    }

    private void answer(Socket client, String response, String filler) throws InterruptedException {
        try (client) {
            client.getInputStream().read(new byte[1 << 16]);
            client.getOutputStream().write(response.getBytes(StandardCharsets.UTF_8));
            while (!filler.isEmpty() && !listener.isClosed()) {
                client.getOutputStream().write(filler.getBytes(StandardCharsets.UTF_8));
                Thread.sleep(TRICKLE_MS);
            }

            // A close with an unread body would reset the connection, and lose the response.
            client.shutdownOutput();
            client.getInputStream().transferTo(OutputStream.nullOutputStream());
        } catch (IOException closed) {
            abandoned.complete(null);
        }
    }
}
