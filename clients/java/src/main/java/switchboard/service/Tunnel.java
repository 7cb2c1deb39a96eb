package switchboard.service;

import java.io.Closeable;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.SocketAddress;
import java.net.StandardSocketOptions;
import java.nio.ByteBuffer;
import java.nio.channels.AsynchronousServerSocketChannel;
import java.nio.channels.AsynchronousSocketChannel;
import java.nio.channels.CompletionHandler;
import java.nio.channels.InterruptedByTimeoutException;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;

/**
 * Proxy on the loopback interface that leads every {@code CONNECT} to one fixed address.
 *
 * <p>{@code HttpClient} dials only the first address of a name, and with an address in the URL it
 * would send that address as {@code Host}. A proxy is its only way to keep the two apart. TLS
 * passes through, so the client verifies the certificate by the name.
 */
final class Tunnel {
    private static final int BACKLOG = 4096;
    private static final int BUFFER_BYTES = 16 << 10;

    /** Pause after a failed accept, as for lack of file descriptors. */
    private static final long ACCEPT_PAUSE_MS = 100;

    /** Limit of a write. While one is stuck, nothing notices that its source has closed. */
    private static final long WRITE_SECONDS = 60;

    private final InetSocketAddress target;
    private final AsynchronousServerSocketChannel listener;

    Tunnel(InetSocketAddress target) throws IOException {
        this.target = target;
        this.listener = AsynchronousServerSocketChannel.open();
        try {
            listener.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), BACKLOG);
        } catch (IOException error) {
            close();
            throw error;
        }

        accept();
    }

    /** Whether a proxy has refused a {@code CONNECT}. The JDK has no type for that error. */
    static boolean isRefusal(Throwable error) {
        return error instanceof IOException && String.valueOf(error.getMessage()).startsWith("Tunnel failed, got: 502");
    }

    SocketAddress address() throws IOException {
        return listener.getLocalAddress();
    }

    /** Stops listening. Each open connection ends with one of its two sides. */
    void close() {
        discard(listener);
    }

    private void accept() {
        if (listener.isOpen()) {
            listener.accept(null, handler(this::accepted, error -> Threads.after(ACCEPT_PAUSE_MS, this::accept)));
        }
    }

    private void accepted(AsynchronousSocketChannel client) {
        accept();

        try {
            new Link(client, AsynchronousSocketChannel.open()).start();
        } catch (IOException error) {
            discard(client);
        }
    }

    private static void discard(Closeable channel) {
        try {
            channel.close();
        } catch (IOException error) {
            // The channel counts as closed all the same.
        }
    }

    private static <T> CompletionHandler<T, Void> handler(Consumer<T> onResult, Consumer<Throwable> onFailure) {
        return new CompletionHandler<>() {
            @Override
            public void completed(T result, Void attachment) {
                try {
                    onResult.accept(result);
                } catch (RuntimeException error) {
                    onFailure.accept(error);
                }
            }

            @Override
            public void failed(Throwable error, Void attachment) {
                onFailure.accept(error);
            }
        };
    }

    /** Connection of the HTTP client, and its counterpart to the target. */
    private final class Link {
        private final AsynchronousSocketChannel client;
        private final AsynchronousSocketChannel server;

        Link(AsynchronousSocketChannel client, AsynchronousSocketChannel server) {
            this.client = client;
            this.server = server;
        }

        void start() {
            try {
                client.setOption(StandardSocketOptions.TCP_NODELAY, true);
                server.setOption(StandardSocketOptions.TCP_NODELAY, true);
                readRequest(ByteBuffer.allocate(BUFFER_BYTES));
            } catch (IOException error) {
                end();
            }
        }

        private void readRequest(ByteBuffer buffer) {
            read(client, buffer, () -> {
                String head = new String(buffer.array(), 0, buffer.position(), StandardCharsets.ISO_8859_1);
                if (!head.endsWith("\r\n\r\n")) {
                    readRequest(buffer);
                    return;
                }

                server.connect(target, null, handler(nothing -> connected(), error -> refused()));
                // The client sends nothing before the response, but it may give up and close.
                copy(client, server, buffer);
            });
        }

        private void connected() {
            respond("200 OK", () -> copy(server, client, ByteBuffer.allocate(BUFFER_BYTES)));
        }

        private void refused() {
            respond("502 Bad Gateway\r\nContent-Length: 0", this::end);
        }

        private void respond(String status, Runnable next) {
            write(client, StandardCharsets.US_ASCII.encode("HTTP/1.1 " + status + "\r\n\r\n"), next);
        }

        private void copy(AsynchronousSocketChannel from, AsynchronousSocketChannel to, ByteBuffer buffer) {
            read(from, buffer.clear(), () -> write(to, buffer.flip(), () -> copy(from, to, buffer)));
        }

        private void read(AsynchronousSocketChannel from, ByteBuffer buffer, Runnable next) {
            from.read(buffer, null, handler(count -> {
                if (count > 0) {
                    next.run();
                } else {
                    end();
                }
            }, error -> end()));
        }

        private void write(AsynchronousSocketChannel to, ByteBuffer buffer, Runnable next) {
            if (!buffer.hasRemaining()) {
                next.run();
                return;
            }

            to.write(buffer, WRITE_SECONDS, TimeUnit.SECONDS, null, handler(count -> write(to, buffer, next), error -> {
                // A peer that has closed may have sent a refusal first. Its reader ends the link.
                if (error instanceof InterruptedByTimeoutException || to == client) {
                    end();
                }
            }));
        }

        private void end() {
            discard(client);
            discard(server);
        }
    }
}
