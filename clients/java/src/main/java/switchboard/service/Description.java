package switchboard.service;

import java.io.IOException;
import java.net.InetAddress;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Optional;
import java.util.stream.Stream;

/** Description of this process for operators, in the handshake of a session stream. */
final class Description {
    static final String HEADER = "Switchboard-Server";

    /** Written by {@code deploy/package/versions}, because a shaded jar has another manifest. */
    private static final String LIBRARY_VERSION = "0.7.0";

    private static final Path HOST_FILE = Path.of("/proc/sys/kernel/hostname");

    private Description() { }

    /** Value of the header. The default for null needs the thread that builds the registry. */
    static String of(String application) {
        String property = System.getProperty("otel.service.name");
        String name = Stream.of(application, property, System.getenv("OTEL_SERVICE_NAME"))
                .filter(one -> one != null && !one.isEmpty()).findFirst().orElseGet(Description::callingPackage);
        return "application=" + encoded(name) + "&host=" + encoded(host().orElse(""))
                + "&pid=" + ProcessHandle.current().pid() + "&library=switchboard-java&version=" + LIBRARY_VERSION;
    }

    /** Containers have the variable, and Linux has the file. Each saves a lookup of the name. */
    static Optional<String> host() {
        try {
            String host = System.getenv("HOSTNAME");
            if (host == null && Files.isReadable(HOST_FILE)) {
                host = Files.readAllLines(HOST_FILE).stream().findFirst().orElse(null);
            }
            return Optional.of(host != null ? host : InetAddress.getLocalHost().getHostName());
        } catch (IOException | SecurityException unknown) {
            return Optional.empty();
        }
    }

    /** Package of the caller, or its class without one. The main class is often a launcher. */
    private static String callingPackage() {
        String caller = StackWalker.getInstance().walk(frames -> frames.map(StackWalker.StackFrame::getClassName)
                .filter(Description::isOfApplication).findFirst().orElse(""));
        int dot = caller.lastIndexOf('.');
        return dot < 0 ? caller : caller.substring(0, dot);
    }

    private static boolean isOfApplication(String className) {
        return Stream.of(Description.class.getPackageName() + ".", "java.", "jdk.").noneMatch(className::startsWith);
    }

    private static String encoded(String text) {
        String wellFormed = new String(text.getBytes(StandardCharsets.UTF_8), StandardCharsets.UTF_8);
        return URLEncoder.encode(Names.truncated(wellFormed, Names.NAME_BYTES_MAX), StandardCharsets.UTF_8);
    }
}
