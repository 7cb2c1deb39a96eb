import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import jakarta.websocket.CloseReason;
import jakarta.websocket.OnClose;
import jakarta.websocket.OnError;
import jakarta.websocket.OnMessage;
import jakarta.websocket.OnOpen;
import jakarta.websocket.PongMessage;
import jakarta.websocket.Session;
import jakarta.websocket.server.ServerEndpoint;
import java.io.IOException;
import java.net.URI;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.catalina.Context;
import org.apache.catalina.LifecycleException;
import org.apache.catalina.servlets.DefaultServlet;
import org.apache.catalina.startup.Tomcat;
import org.apache.tomcat.websocket.Constants;
import org.apache.tomcat.websocket.server.WsSci;
import switchboard.service.Client;
import switchboard.service.Message;
import switchboard.service.Push;
import switchboard.service.Registration;
import switchboard.service.Registry;

/** Chat server with Jakarta WebSocket. Any number of copies share their users and rooms. */
@ServerEndpoint("/")
public final class Chat implements Client {
    /** Interval of pings, and time for a pong. */
    private static final long PING_MS = Long.parseLong(setting("PING_MS", "20000"));
    /** Time for one write. */
    private static final long WRITE_MS = Long.parseLong(setting("WRITE_MS", "10000"));

    private static final int CODE_INVALID = 1008;
    private static final int CODE_RESTART = 1012;
    private static final int CODE_NO_PONG = 4108;
    private static final int CODE_SLOW = 4130;

    private static final Set<Chat> CLIENTS = ConcurrentHashMap.newKeySet();
    private static final Registry REGISTRY = Registry
            .builder(setting("SWITCHBOARD_APIS", "http://127.0.0.1:8101,http://127.0.0.1:8102"))
            .key(System.getenv("SWITCHBOARD_KEY"))
            .onDrain(() -> CLIENTS.forEach(client -> client.dismiss(CODE_RESTART, "drain")))
            .build();
    private static volatile boolean isStopping;

    private final CompletableFuture<Void> ended = new CompletableFuture<>();
    private final AtomicBoolean awaitsPong = new AtomicBoolean();
    private volatile Session socket;
    private volatile Registration registration;
    private String room;

    private interface Write {
        void run() throws IOException;
    }

    @OnOpen
    public void opened(Session session) {
        socket = session;
        socket.getUserProperties().put(Constants.BLOCKING_SEND_TIMEOUT_PROPERTY, WRITE_MS);
        socket.getUserProperties().put(Constants.ABNORMAL_SESSION_CLOSE_SEND_TIMEOUT_PROPERTY, WRITE_MS);

        try {
            // Check a token or a cookie here, and take the user from it.
            registration = REGISTRY.register(parameter("user"), this);
        } catch (IllegalArgumentException invalid) {
            close(CODE_INVALID, "invalid user");
            return;
        } catch (IllegalStateException stopped) {
            close(CODE_RESTART, "restart");
            return;
        }

        // A drain that begins after this check finds the client in the set.
        CLIENTS.add(this);
        if (isStopping || REGISTRY.isDraining()) {
            dismiss(CODE_RESTART, "drain");
            return;
        }

        // After the join, every push to the user or to the room finds this socket.
        room = "room:" + parameter("room");
        registration.join(room).whenCompleteAsync((isJoined, error) -> {
            if (error != null) {
                close(CODE_INVALID, "invalid room");
            } else if (isJoined) {
                send("welcome", room, null);
            }
        }, registration); // The queue of the socket, so that no two writes overlap.
    }

    @OnMessage
    public void received(String text) {
        if (registration != null && registration.mayServe().join()) {
            REGISTRY.pushToTopic(room, Push.of("chat", Map.of("from", registration.user(), "text", text)));
        }
    }

    @OnMessage
    public void pongReceived(PongMessage pong) {
        awaitsPong.set(false);
    }

    /** A broken connection is no fault of the server. Tomcat closes the socket afterwards. */
    @OnError
    public void failed(Throwable error) {
        if (!(error instanceof IOException)) {
            error.printStackTrace();
        }
    }

    @OnClose
    public void closed() {
        if (registration != null) {
            registration.unregister();
        }
        CLIENTS.remove(this);
        ended.complete(null);
    }

    @Override
    public boolean push(Message message) {
        if (message.isBinary()) {
            return write(() -> socket.getBasicRemote().sendBinary(ByteBuffer.wrap(message.bytes())));
        }
        return send(message.event(), message.topic(), message.data());
    }

    /** Tells the client to load its state again. */
    @Override
    public void missed() {
        send("missed", null, null);
    }

    @Override
    public void close(int code, String reason) {
        try {
            socket.close(new CloseReason(() -> code, reason));
        } catch (IOException broken) {
            // The socket is closed all the same.
        }
        closed();
    }

    /** Takes the user offline, and closes the socket without holding up the caller. */
    private void dismiss(int code, String reason) {
        registration.unregister();
        registration.execute(() -> close(code, reason));
    }

    private void ping() {
        if (awaitsPong.getAndSet(true)) {
            dismiss(CODE_NO_PONG, "no_pong");
        } else {
            registration.execute(() -> write(() -> socket.getBasicRemote().sendPing(ByteBuffer.allocate(0))));
        }
    }

    private boolean send(String event, String topic, Object data) {
        var frame = JsonNodeFactory.instance.objectNode().put("event", event).put("topic", topic).putPOJO("data", data);
        return write(() -> socket.getBasicRemote().sendText(frame.toString()));
    }

    private boolean write(Write write) {
        try {
            write.run();
            return true;
        } catch (IOException | IllegalStateException stuckOrClosed) {
            close(CODE_SLOW, "slow_consumer");
            return false;
        }
    }

    private String parameter(String name) {
        return socket.getRequestParameterMap().getOrDefault(name, List.of("")).get(0);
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

        REGISTRY.ready();
        Runtime.getRuntime().addShutdownHook(new Thread(Chat::stop));
        tomcat.start();
        System.out.println("ws://" + listen.getHost() + ":" + tomcat.getConnector().getLocalPort() + "/");

        Executors.newSingleThreadScheduledExecutor()
                .scheduleWithFixedDelay(() -> CLIENTS.forEach(Chat::ping), PING_MS, PING_MS, TimeUnit.MILLISECONDS);
        tomcat.getServer().await();
    }

    /** Sends the clients to other servers, and ends the session. */
    private static void stop() {
        isStopping = true;
        CLIENTS.forEach(client -> client.dismiss(CODE_RESTART, "restart"));
        REGISTRY.close();

        CompletableFuture<?>[] ends = CLIENTS.stream().map(client -> client.ended).toArray(CompletableFuture<?>[]::new);
        CompletableFuture.allOf(ends).completeOnTimeout(null, WRITE_MS, TimeUnit.MILLISECONDS).join();
    }

    private static String setting(String name, String fallback) {
        return System.getenv().getOrDefault(name, fallback);
    }
}
