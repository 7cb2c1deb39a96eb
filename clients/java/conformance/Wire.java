import java.io.BufferedInputStream;
import java.io.ByteArrayOutputStream;
import java.io.DataInputStream;
import java.io.IOException;
import java.net.Socket;
import java.net.URLDecoder;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Base64;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Server end of a WebSocket, with blocking writes. It starts much faster than a web server. */
final class Wire {
    static final int TEXT = 1;
    static final int BINARY = 2;

    private static final int CLOSE = 8;
    private static final int PING = 9;
    private static final int PONG = 10;
    private static final int MESSAGE_BYTES_MAX = 8 << 20;
    private static final int HEAD_BYTES_MAX = 64 << 10;
    private static final long CLOSING_SECONDS = 10;
    private static final String GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
    private static final Pattern KEY = Pattern.compile("(?im)^sec-websocket-key: *(\\S+)");

    private final Socket socket;
    private final DataInputStream input;
    private boolean isClosing;

    Wire(Socket socket) throws IOException {
        this.socket = socket;
        this.input = new DataInputStream(new BufferedInputStream(socket.getInputStream()));
        socket.setTcpNoDelay(true);
    }

    /** Answers the upgrade, and returns the parameters of its URL. */
    Map<String, String> accept() throws IOException, NoSuchAlgorithmException {
        StringBuilder head = new StringBuilder();
        while (head.indexOf("\r\n\r\n", head.length() - 4) < 0 && head.length() < HEAD_BYTES_MAX) {
            head.append((char) input.readUnsignedByte());
        }
        Matcher key = KEY.matcher(head);
        if (!key.find()) {
            throw new IOException("not an upgrade");
        }

        byte[] hash = MessageDigest.getInstance("SHA-1").digest((key.group(1) + GUID).getBytes(StandardCharsets.UTF_8));
        String response = "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                + "Sec-WebSocket-Accept: " + Base64.getEncoder().encodeToString(hash) + "\r\n\r\n";
        socket.getOutputStream().write(response.getBytes(StandardCharsets.UTF_8));

        Map<String, String> parameters = new HashMap<>();
        for (String pair : head.toString().split(" ", 3)[1].split("[?&]")) {
            String[] parts = pair.split("=", 2);
            if (parts.length == 2) {
                parameters.put(parts[0], URLDecoder.decode(parts[1], StandardCharsets.UTF_8));
            }
        }
        return parameters;
    }

    /** Next message, or null after a close frame. */
    byte[] read() throws IOException {
        ByteArrayOutputStream message = new ByteArrayOutputStream();
        while (true) {
            int first = input.readUnsignedByte();
            byte[] payload = payload(MESSAGE_BYTES_MAX - message.size());
            int opcode = first & 0x0F;
            if (opcode == CLOSE) {
                return null;
            } else if (opcode == PING) {
                write(PONG, payload);
            } else if (opcode != PONG) {
                message.writeBytes(payload);
                if ((first & 0x80) != 0) {
                    return message.toByteArray();
                }
            }
        }
    }

    private byte[] payload(int bytesMax) throws IOException {
        int code = input.readUnsignedByte() & 0x7F;
        long length = code == 127 ? input.readLong() : code == 126 ? input.readUnsignedShort() : code;
        if (length < 0 || length > bytesMax) {
            throw new IOException("a message is too large");
        }

        byte[] mask = new byte[4];
        byte[] payload = new byte[(int) length];
        input.readFully(mask);
        input.readFully(payload);
        for (int index = 0; index < payload.length; index++) {
            payload[index] ^= mask[index % mask.length];
        }
        return payload;
    }

    /** Returns false after a close frame. */
    synchronized boolean write(int opcode, byte[] payload) throws IOException {
        if (isClosing) {
            return false;
        }
        isClosing = opcode == CLOSE;

        ByteBuffer frame = ByteBuffer.allocate(10 + payload.length).put((byte) (0x80 | opcode));
        if (payload.length < 126) {
            frame.put((byte) payload.length);
        } else if (payload.length <= 0xFFFF) {
            frame.put((byte) 126).putShort((short) payload.length);
        } else {
            frame.put((byte) 127).putLong(payload.length);
        }

        socket.getOutputStream().write(frame.put(payload).array(), 0, frame.position());
        return true;
    }

    /** Sends a close frame. A peer that does not answer it, or does not read, is cut off. */
    void close(int code, String reason) throws IOException {
        CompletableFuture.delayedExecutor(CLOSING_SECONDS, TimeUnit.SECONDS, Runnable::run).execute(this::cut);
        byte[] text = reason.getBytes(StandardCharsets.UTF_8);
        write(CLOSE, ByteBuffer.allocate(2 + text.length).putShort((short) code).put(text).array());
    }

    void cut() {
        try {
            socket.close();
        } catch (IOException error) {
            error.printStackTrace();
        }
    }
}
