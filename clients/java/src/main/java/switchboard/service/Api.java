package switchboard.service;

import java.net.InetAddress;
import java.net.URI;
import java.net.UnknownHostException;
import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;

/** Entry of {@code apis}: its URL without credentials, and the headers of each request. */
record Api(String url, Map<String, String> headers) {
    static final String STREAM_PATH = "/v1/sessions:stream";

    static Api of(String address, String key, String app) {
        URI uri = parse(address);

        Map<String, String> headers = new HashMap<>();
        if (uri.getUserInfo() != null) {
            byte[] credentials = uri.getUserInfo().getBytes(StandardCharsets.UTF_8);
            headers.put("Authorization", "Basic " + Base64.getEncoder().encodeToString(credentials));
        }
        if (key != null && headers.containsKey("Authorization")) {
            headers.put("X-API-Key", key);
        } else if (key != null) {
            headers.put("Authorization", "Bearer " + key);
        }
        if (app != null) {
            headers.put("Switchboard-App", app);
        }

        String origin = uri.getScheme().toLowerCase(Locale.ROOT) + "://" + uri.getHost()
                + (uri.getPort() < 0 ? "" : ":" + uri.getPort());
        Api api = new Api(origin + uri.getRawPath().replaceAll("/+$", ""), Map.copyOf(headers));
        if (api.isPrivateOnly() && !api.hasName()) {
            refusePublic(api.host());
        }
        return api;
    }

    /** An address has no lookup that would refuse it later. */
    private static void refusePublic(String host) {
        try {
            InetAddress address = InetAddress.getByName(host);
            if (PublicAddresses.isPublic(address)) {
                throw new IllegalArgumentException("apis: " + PublicAddresses.exposureMessage(address));
            }
        } catch (UnknownHostException malformed) {
            throw new IllegalArgumentException("apis: " + host + " is no address", malformed);
        }
    }

    /** Whether requests have credentials, and no TLS. */
    boolean isPrivateOnly() {
        return url.startsWith("http:") && headers.containsKey("Authorization");
    }

    /** The error leaves the address out, which may have a password. */
    private static URI parse(String address) {
        try {
            URI uri = URI.create(address);
            if (uri.getHost() != null && uri.getPort() <= 0xFFFF && address.matches("(?i)https?://.*")) {
                return uri;
            }
        } catch (IllegalArgumentException malformed) {
            // Reported below.
        }
        throw new IllegalArgumentException("apis: each is a URL with http:// or https:// and a valid host name");
    }

    String host() {
        return URI.create(url).getHost();
    }

    /** Whether the host is a name, and no address. */
    boolean hasName() {
        return !host().matches("[0-9.]+|\\[.*");
    }

    int port() {
        int port = URI.create(url).getPort();
        int usual = url.startsWith("https:") ? 443 : 80;
        return port < 0 ? usual : port;
    }

    URI stream(String query) {
        return URI.create("ws" + url.substring("http".length()) + STREAM_PATH + query);
    }

    @Override
    public String toString() {
        return url;
    }
}
