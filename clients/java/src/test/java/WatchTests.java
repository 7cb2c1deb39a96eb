import java.time.Duration;
import java.util.concurrent.Future;
import org.junit.jupiter.api.Test;
import switchboard.service.Registration;
import switchboard.service.Registry;
import switchboard.service.Service;
import switchboard.service.SwitchboardException;
import switchboard.service.Watch;
import switchboard.service.WatchEvent;
import switchboard.service.WatchOptions;

/** Watches of the directory. */
final class WatchTests extends Fixture {
    private final Registry registry = registry();
    private final String prefix = unique("ü &");
    private final WatchOptions presence = WatchOptions.defaults().prefix(prefix).types("user.online", "user.offline");

    @Test
    void aMarkContinuesWithinARevision() throws Exception {
        WatchOptions options = WatchOptions.defaults().user(prefix + "ann");
        Watch watch = await(service.watch(options));
        arrive("bob");
        Registration ann = arrive("ann");

        WatchEvent opened = reports(watch, "connection.opened", "ann");
        equal(ann.connection(), opened.connection());
        equal(ann.since(), opened.granted());
        equal(opened.mark(), watch.mark());

        Watch resumed = await(service(apis[1]).watch(options.after(opened.mark())));
        equal(reports(watch, "user.online", "ann"), nextOf(resumed));
    }

    @Test
    void aWatchContinuesElsewhereAfterAnOutage() throws Exception {
        Relay first = owned(new Relay(apis[0]));
        Relay second = owned(new Relay(apis[1]));
        second.cut();
        Service hasty = owned(Service.builder(first.url, second.url).deadline(Duration.ofMillis(1)).build());
        Watch watch = await(hasty.watch(presence.after(revision())));
        Registration ann = arrive("ann");
        reports(watch, "user.online", "ann");

        first.cut();
        arrive("bob");
        ann.unregister();
        Future<WatchEvent> delayed = inThread(() -> reports(watch, "user.online", "bob"));
        logs("no process takes a watch");

        second.mode = Relay.Mode.OPEN;
        await(delayed);
        reports(watch, "user.offline", "ann");
    }

    @Test
    void aLineThatBreaksOffIsNoEvent() throws Exception {
        Stub breaking = owned(new Stub("200 OK", "\n{\"revision\":999999,\"type\":\"user.on", ""));
        Watch watch = await(service(breaking.url, apis[0]).watch(presence.after(revision())));

        arrive("ann");
        reports(watch, "user.online", "ann");
    }

    @Test
    void aGapIsAnEventAndTheWatchGoesOn() throws Exception {
        // The cluster answers a mark of another cluster like one that it no longer retains.
        Watch watch = await(service.watch(presence.after(revision() + 1_000_000_000)));
        check(nextOf(watch).isCompacted(), "the first event is a gap");
        arrive("ann");
        reports(watch, "user.online", "ann");

        Stub compacting = owned(new Stub("410 Gone", "{\"error\":{\"code\":\"compacted\"},\"oldest_revision\":8}", ""));
        WatchEvent gap = nextOf(await(service(compacting.url).watch(presence.after(1))));
        equal(8L, gap.oldestRevision());
        equal("8", gap.mark());
    }

    @Test
    void aGracePeriodHidesAReloadAlsoAcrossAMark() throws Exception {
        WatchOptions options = presence.offlineAfter(Duration.ofMinutes(5));
        Watch watch = await(service.watch(options));
        arrive("ann").unregister();
        arrive("bob");
        reports(watch, "user.online", "ann");
        String mark = reports(watch, "user.online", "bob").mark();

        arrive("ann");
        arrive("cid");
        reports(await(service.watch(options.after(mark))), "user.online", "cid");
    }

    @Test
    void aRefusalThrows() throws Exception {
        Watch watch = await(service.watch(presence.types("no.such")));
        equal("bad_request", failure(SwitchboardException.class, () -> nextOf(watch)).code());
    }

    @Test
    void closingEndsTheLoopAndTheConnection() throws Exception {
        Stub idle = owned(new Stub("200 OK", "{\"revision\":7,\"type\":\"progress\"}\n", "\n"));
        Watch watch = await(service(idle.url).watch(presence.after(1)));
        Future<Boolean> hasEvent = inThread(watch.iterator()::hasNext);
        eventually("progress advances the mark", () -> watch.mark().equals("7"));
        watch.close();
        equal(false, await(hasEvent));
        await(idle.abandoned);

        Relay relay = owned(new Relay(apis[0]));
        relay.cut();
        Service cutOff = service(relay.url);
        Future<WatchEvent> event = inThread(await(cutOff.watch(presence.after(1)))::next);
        eventually("the watch tries to connect", () -> relay.refusals.get() > 0);
        cutOff.close();
        equal(null, await(event));
    }

    @Test
    void anInterruptLosesNoEvent() throws Exception {
        Watch watch = await(service.watch(presence));
        arrive("ann");

        Thread.currentThread().interrupt();
        boolean hasEvent = watch.iterator().hasNext();
        check(Thread.interrupted() && !hasEvent, "the loop ends, and the thread stays interrupted");
        reports(watch, "user.online", "ann");
    }

    @Test
    void anEventHasTheCauseOfTheEndOfAServer() throws Exception {
        String server = await(service.connection(arrive("ann").connection())).orElseThrow().gateway();
        Watch watch = await(service.watch(WatchOptions.defaults().types("gateway.down")));

        registry.close();
        WatchEvent event;
        do {
            event = nextOf(watch);
        } while (!event.gateway().equals(server));
        equal("closed", event.cause());
    }

    private long revision() throws Exception {
        return await(service.user("nobody")).revision();
    }

    private Registration arrive(String name) throws Exception {
        return connect(registry, prefix + name, new Inbox()).registration;
    }

    private WatchEvent reports(Watch watch, String type, String name) throws Exception {
        WatchEvent event = nextOf(watch);
        equal(type + " " + prefix + name, event.type() + " " + event.user());
        return event;
    }

    private static WatchEvent nextOf(Watch watch) throws Exception {
        return await(inThread(watch.iterator()::next));
    }
}
