package switchboard.service;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.SocketAddress;
import java.net.URI;
import java.util.List;

/** Choice of a proxy that leads all connections of an HTTP client to one address. */
final class Route extends ProxySelector {
    private final InetSocketAddress target;
    private Tunnel tunnel;
    private boolean isClosed;

    Route(InetSocketAddress target) {
        this.target = target;
    }

    /** Every HTTP server takes a plain request in the form for a proxy, but no {@code CONNECT}. */
    @Override
    public List<Proxy> select(URI uri) {
        boolean needsTunnel = uri.getScheme().equals("https") || uri.getRawPath().endsWith(Api.STREAM_PATH);
        try {
            return List.of(new Proxy(Proxy.Type.HTTP, needsTunnel ? tunnel().address() : target));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    @Override
    public void connectFailed(URI uri, SocketAddress address, IOException error) {
        // The request fails with the same error.
    }

    synchronized void close() {
        isClosed = true;
        if (tunnel != null) {
            tunnel.close();
        }
    }

    private synchronized Tunnel tunnel() throws IOException {
        if (isClosed) {
            throw new IOException("the client was closed");
        }

        if (tunnel == null) {
            tunnel = new Tunnel(target);
        }
        return tunnel;
    }
}
