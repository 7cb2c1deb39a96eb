import java.util.List;
import java.util.concurrent.Callable;
import org.junit.jupiter.api.Test;
import switchboard.service.Call;
import switchboard.service.Disconnect;
import switchboard.service.Policy;
import switchboard.service.Push;
import switchboard.service.Receiver;
import switchboard.service.RegisterOptions;
import switchboard.service.Registry;
import switchboard.service.Service;
import switchboard.service.WatchOptions;

/** Disconnects, subscriptions by a service, and the options that narrow a request. */
final class ControlTests extends Fixture {
    private final Registry registry = registry();
    private final String user = unique("a/b");

    @Test
    void aDisconnectClosesTheChosenConnections() throws Exception {
        Inbox phone = connectDevice("phone");
        Inbox spared = connectDevice("web");
        Inbox chosen = connectDevice("web");

        Disconnect options = Disconnect.defaults().timeout(PATIENCE).code(4321).reason("bye").devices(List.of("web"))
                .except(spared.registration.connection(), null);
        Disconnect.Result result = await(service.disconnect(user, options));
        equal(1L, result.disconnected());
        equal(List.of(), result.pending());
        equal("4321 bye", await(chosen.closed));

        equal(2L, await(service.disconnect(user)).disconnected());
        check(await(phone.closed).startsWith("4003"), "the default code is 4003");
        equal(0L, await(service.disconnect(unique("nobody"))).disconnected());
    }

    @Test
    void aBanWaitsForTheConnectionsToClose() throws Exception {
        connectDevice("web");

        equal(List.of(), await(service.ban(user, null, "spam", PATIENCE)).pending());
        equal(true, await(service.unban(user)));
    }

    @Test
    void aServiceAndARegistrationChangeTheSameTopics() throws Exception {
        Inbox socket = connectDevice("web");
        String topic = unique("room");

        equal(1L, await(service.subscribe(user, List.of(topic))).connections());
        equal("+[" + topic + "]", next(socket.changes));
        socket.registration.leave(topic);
        eventually("the topic is empty", () -> await(service.topic(topic)).connections() == 0);

        check(await(socket.registration.join(topic)), "the socket joins");
        equal(List.of(), await(service.unsubscribe(user, List.of(topic))).refused());
        equal("-[" + topic + "]", next(socket.changes));
    }

    @Test
    void anEmptyListDoesNotStandForAll() {
        refuses("devices: the list is empty", () -> Push.of(1).devices(List.of()));
        refuses("devices: the list is empty", () -> Call.of("job", null).devices(List.of()));
        refuses("devices: the list is empty", () -> Disconnect.defaults().devices(List.of()));
        refuses("types: the list is empty", () -> WatchOptions.defaults().types());
        refuses("types", () -> WatchOptions.defaults().types(""));
        refuses("topic", () -> WatchOptions.defaults().topic(""));
    }

    @Test
    void noRequestHasAFieldThatItsRouteLacks() {
        Push paced = Push.of(1).ack(Push.Ack.NONE).ratePerSecond(10);
        refuses("ratePerSecond", () -> service.pushToUsers(List.of(user), paced));
        refuses("ratePerSecond", () -> service.pushToTopics(List.of(user), paced));

        for (Receiver receiver : List.of(Receiver.all(), Receiver.session("s-1"), Receiver.topics(List.of(user)))) {
            refuses("receiver", () -> new Service.Item(receiver, Push.of(1)));
        }
    }

    private static void refuses(String start, Callable<?> action) {
        String message = failure(IllegalArgumentException.class, action).getMessage();
        check(message.startsWith(start), message);
    }

    private Inbox connectDevice(String device) throws Exception {
        return connect(registry, user, new Inbox(), RegisterOptions.of(Policy.multi()).device(device));
    }
}
