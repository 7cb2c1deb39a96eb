import java.util.ArrayList;
import java.util.List;
import switchboard.service.Disconnect;
import switchboard.service.Registry;

/** The server in examples/own-servers/java, beside another process with the same room. */
final class ExampleTests extends Fixture {
    void theChatHasTheDutiesOfAServerInProduction() throws Exception {
        String server = "java " + System.getProperty("example.flags") + " Chat";
        ProcessBuilder command = new ProcessBuilder("node", System.getProperty("example.duties"), "--server", server);
        command.directory(folder().toFile()).redirectOutput(ProcessBuilder.Redirect.INHERIT);
        command.environment().put("CLASSPATH", System.getProperty("example.classpath"));

        // Each wait of the script has its own deadline.
        equal(0, start(command).waitFor());
    }

    void theChatSharesItsUsersAndRooms() throws Exception {
        List<String> words = new ArrayList<>(List.of(("java " + System.getProperty("example.flags")).split(" ")));
        words.addAll(List.of("-cp", System.getProperty("example.classpath"), "Chat"));
        ProcessBuilder command = new ProcessBuilder(words).directory(folder().toFile());
        command.environment().put("LISTEN", "127.0.0.1:0");
        Process server = start(command);
        String room = unique("lobby");
        String alice = unique("alice");
        String url = lineOf(server, "ws://");
        Browser browser = owned(Browser.open(url + "?user=" + alice + "&room=" + room));
        equal("room:" + room, browser.next("event", "welcome").path("topic").asText());
        Registry other = registry();
        Inbox bob = connect(other, unique("bob"), new Inbox());
        join(other, bob, "room:" + room);
        eventually("both are in the room", () -> await(service.topic("room:" + room)).gateways().size() == 2);

        browser.send("hi");
        equal(json("{\"from\":\"" + alice + "\",\"text\":\"hi\"}"), next(bob.messages).data());
        equal("hi", browser.next("event", "chat").path("data").path("text").asText());
        equal(1, await(service.pushToUser(alice, patient(7))).delivered());
        equal(7, browser.next("event", "test").path("data").asInt());
        owned(Browser.open(url + "?user=" + unique("eve") + "&room=" + "r".repeat(200))).next("closed", "1008");

        await(service.disconnect(alice, Disconnect.defaults().code(4321)));
        browser.next("closed", "4321");
    }
}
