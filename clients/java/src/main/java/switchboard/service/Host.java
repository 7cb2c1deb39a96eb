package switchboard.service;

import java.net.InetAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.URI;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.SplittableRandom;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;

/** Host of one API, with an endpoint for each of its current addresses. */
final class Host {
    /** Age of the addresses at which a request starts a lookup, and at which it waits for one. */
    private static final long REFRESH_MS = 1000;
    private static final long STALE_MS = 30_000;

    private static final CompletableFuture<Void> DONE = CompletableFuture.completedFuture(null);

    private final Api api;
    private final HttpClients clients;
    private final Endpoint byName;
    /** Null if the URL has an address. */
    private final Resolver resolver;
    /** Only the running lookup uses this map. */
    private final Map<InetAddress, Endpoint> byAddress = new HashMap<>();
    private final long seed = ThreadLocalRandom.current().nextLong();

    private volatile List<Endpoint> endpoints;
    private CompletableFuture<Void> lookup = DONE;
    private boolean isLookingUp;
    private boolean hasLookedUp;
    private long lookedUpAt;

    Host(Api api, HttpClients clients) {
        this.api = api;
        this.clients = clients;
        this.byName = new Endpoint(api, clients.byName(api));
        this.resolver = api.hasName() ? new Resolver(api.host()) : null;

        boolean needsLookup = api.isPrivateOnly() && api.hasName();
        this.endpoints = List.of(needsLookup ? new Endpoint(api, "the host name is unknown") : byName);
    }

    /** Endpoints in a random order that stays. Without any address, one reports the cause. */
    List<Endpoint> endpoints() {
        return endpoints;
    }

    /** Completes when the endpoints are recent enough for a request, which is usually at once. */
    synchronized CompletableFuture<Void> recent() {
        long ageMs = Threads.now() - lookedUpAt;
        boolean needsAddresses = api.isPrivateOnly() || endpoints.get(0) != byName;
        if (!hasLookedUp || ageMs > STALE_MS && needsAddresses) {
            return refresh(false);
        }

        if (ageMs > REFRESH_MS) {
            refresh(false);
        }
        return DONE;
    }

    /** Looks the name up. If that takes long, the future completes with the old endpoints. */
    synchronized CompletableFuture<Void> refresh(boolean distrustsCache) {
        if (resolver != null && !isLookingUp) {
            CompletableFuture<Void> started = new CompletableFuture<>();
            lookup = started;
            isLookingUp = true;

            Threads.callback(() -> lookUp(distrustsCache, started));
            Threads.completeAfter(clients.lookupMs, started);
        }
        return lookup;
    }

    private void lookUp(boolean distrustsCache, CompletableFuture<Void> done) {
        try {
            if (!api.isPrivateOnly() && hasProxy()) {
                endpoints = List.of(byName);
            } else {
                adopt(resolver.resolve(distrustsCache));
            }
        } finally {
            synchronized (this) {
                isLookingUp = false;
                hasLookedUp = true;
                lookedUpAt = Threads.now();
            }
            done.complete(null);
        }
    }

    /** A proxy of the JVM resolves the name itself. */
    private boolean hasProxy() {
        ProxySelector selector = ProxySelector.getDefault();
        List<Proxy> proxies = selector == null ? List.of() : selector.select(URI.create(api.url()));
        return !proxies.isEmpty() && proxies.get(0).type() == Proxy.Type.HTTP;
    }

    private void adopt(Resolver.Answer answer) {
        // The known addresses outlast a failure of DNS.
        if (answer.all().isEmpty()) {
            return;
        }

        // The family that the JVM prefers comes first, because the other one often has no route.
        Class<?> family = answer.all().get(0).getClass();
        List<InetAddress> addresses = new ArrayList<>(answer.all());
        if (api.isPrivateOnly()) {
            addresses.removeIf(PublicAddresses::isPublic);
        }
        if (addresses.isEmpty()) {
            endpoints = List.of(new Endpoint(api, PublicAddresses.exposureMessage(answer.all().get(0))));
            return;
        }

        addresses.sort(Comparator.comparing((InetAddress address) -> !family.isInstance(address))
                .thenComparingLong(address -> new SplittableRandom(seed + address.hashCode()).nextLong()));

        // Among several addresses of a family, the choice of the HTTP client changes with DNS.
        List<InetAddress> dialed = answer.cached().stream().filter(family::isInstance).distinct().toList();
        byAddress.keySet().retainAll(addresses);
        endpoints = addresses.stream()
                .map(address -> dialed.equals(List.of(address)) ? byName : endpointAt(address, addresses.size()))
                .toList();
    }

    private Endpoint endpointAt(InetAddress address, int count) {
        return byAddress.computeIfAbsent(address, key -> new Endpoint(api, address, clients.forOneOf(count)));
    }
}
