import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import jakarta.websocket.CloseReason;
import jakarta.websocket.OnClose;
import jakarta.websocket.OnMessage;
import jakarta.websocket.OnOpen;
import jakarta.websocket.Session;
import jakarta.websocket.server.ServerEndpoint;
import java.io.IOException;
import java.net.URI;
import java.nio.ByteBuffer;
import java.util.Map;
import java.util.Set;
import org.apache.catalina.Context;
import org.apache.catalina.LifecycleException;
import org.apache.catalina.servlets.DefaultServlet;
import org.apache.catalina.startup.Tomcat;
import org.apache.tomcat.websocket.server.WsSci;
import switchboard.service.Client;
import switchboard.service.Message;
import switchboard.service.Push;
import switchboard.service.Registration;
import switchboard.service.Registry;

/** Chat server with Jakarta WebSocket. Any number of copies share their users and rooms. */
@ServerEndpoint("/")
public final class Chat implements Client {
    private static final Registry REGISTRY = Registry
            .builder(setting("SWITCHBOARD_APIS", "http://127.0.0.1:8101,http://127.0.0.1:8102"))
            .key(System.getenv("SWITCHBOARD_KEY"))
            .build();

    private Session socket;
    private Registration registration;
    private String room;

    @OnOpen
    public void opened(Session session) {
        socket = session;
        room = "room:" + session.getRequestParameterMap().get("room").get(0);
        // Check a token or a cookie here, and take the user from it.
        registration = REGISTRY.register(session.getRequestParameterMap().get("user").get(0), this);

        // After the join, every push to the user or to the room finds this socket.
        REGISTRY.join(registration, room).whenCompleteAsync((isJoined, error) -> {
            try {
                if (error != null) {
                    close(1008, "invalid room");
                } else if (isJoined) {
                    send("welcome", room, null);
                }
            } catch (IOException closed) {
                REGISTRY.unregister(registration);
            }
        }, registration); // The queue of the socket, so that no two writes overlap.
    }

    @OnMessage
    public void received(String text) {
        if (REGISTRY.mayServe(registration).join()) {
            REGISTRY.pushToTopic(room, Push.of("chat", Map.of("from", registration.user(), "text", text)));
        }
    }

    @OnClose
    public void closed() {
        if (registration != null) {
            REGISTRY.unregister(registration);
        }
    }

    @Override
    public boolean push(Message message) throws IOException {
        if (message.isBinary()) {
            socket.getBasicRemote().sendBinary(ByteBuffer.wrap(message.bytes()));
        } else {
            send(message.event(), message.topic(), message.data());
        }
        return true;
    }

    /** Tells the client to load its state again. */
    @Override
    public void missed() throws IOException {
        send("missed", null, null);
    }

    @Override
    public void close(int code, String reason) throws IOException {
        socket.close(new CloseReason(() -> code, reason));
    }

    private void send(String event, String topic, Object data) throws IOException {
        var frame = JsonNodeFactory.instance.objectNode().put("event", event).put("topic", topic).putPOJO("data", data);
        socket.getBasicRemote().sendText(frame.toString());
    }

    public static void main(String[] arguments) throws LifecycleException {
        URI listen = URI.create("ws://" + setting("LISTEN", "127.0.0.1:8000"));
        Tomcat tomcat = new Tomcat();
        tomcat.setBaseDir("target/tomcat");
        tomcat.setPort(listen.getPort());
        tomcat.getConnector().setProperty("address", listen.getHost());

        Context context = tomcat.addContext("", null);
        context.addServletContainerInitializer(new WsSci(), Set.of(Chat.class));
        Tomcat.addServlet(context, "default", new DefaultServlet()).addMapping("/");

        Runtime.getRuntime().addShutdownHook(new Thread(REGISTRY::close));
        tomcat.start();
        System.out.println("ws://" + listen.getHost() + ":" + tomcat.getConnector().getLocalPort() + "/");
        tomcat.getServer().await();
    }

    private static String setting(String name, String fallback) {
        return System.getenv().getOrDefault(name, fallback);
    }
}
