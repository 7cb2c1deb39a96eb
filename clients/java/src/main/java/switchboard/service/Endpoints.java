package switchboard.service;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Function;

/** All addresses of all APIs of a cluster, in the orders for requests and for streams. */
final class Endpoints {
    private final List<Host> hosts;
    /** Index of the first host for streams. A random one spreads processes over the gateways. */
    private final int streamStart;
    /** Endpoints in the order of their latest failures. */
    private final Set<Endpoint> failed = new LinkedHashSet<>();

    Endpoints(ClusterSettings<?> settings) {
        List<Api> apis = settings.apis.stream().map(url -> Api.of(url, settings.key, settings.app)).toList();
        HttpClients clients = new HttpClients(settings);
        hosts = apis.stream().map(api -> new Host(api, clients)).toList();
        streamStart = ThreadLocalRandom.current().nextInt(hosts.size());
    }

    /** Completes when the addresses are recent enough for a request. */
    CompletableFuture<Void> recent() {
        return forAllHosts(Host::recent);
    }

    /** Looks all names up again. {@code haveAllFailed}: the cache of the JVM may be outdated. */
    CompletableFuture<Void> refresh(boolean haveAllFailed) {
        return forAllHosts(host -> host.refresh(haveAllFailed));
    }

    /** Order for a request: that of the settings, with the endpoints that have failed last. */
    synchronized Collection<Endpoint> forRequest() {
        List<Endpoint> turn = from(0);
        if (failed.isEmpty()) {
            return turn;
        }

        failed.retainAll(turn);
        turn.removeAll(failed);
        turn.addAll(failed);
        return turn;
    }

    /** Order for a stream, which ends with {@code last} if that is still an endpoint. */
    List<Endpoint> forStream(Endpoint last) {
        List<Endpoint> turn = from(streamStart);
        Collections.rotate(turn, -(turn.indexOf(last) + 1));
        return turn;
    }

    /** Sends the next request to another process than this one. */
    synchronized void avoid(Endpoint endpoint) {
        failed.remove(endpoint);
        failed.add(endpoint);
        failed.retainAll(from(0));
    }

    void close() {
        from(0).forEach(Endpoint::close);
    }

    private List<Endpoint> from(int firstHost) {
        List<Endpoint> all = new ArrayList<>();
        for (int count = 0; count < hosts.size(); count++) {
            all.addAll(hosts.get((firstHost + count) % hosts.size()).endpoints());
        }
        return all;
    }

    private CompletableFuture<Void> forAllHosts(Function<Host, CompletableFuture<Void>> start) {
        CompletableFuture<?>[] lookups = new CompletableFuture<?>[hosts.size()];
        Arrays.setAll(lookups, index -> start.apply(hosts.get(index)));
        return CompletableFuture.allOf(lookups);
    }
}
