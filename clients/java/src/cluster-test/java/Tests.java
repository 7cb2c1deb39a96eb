import java.io.IOException;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.Arrays;
import java.util.Comparator;
import java.util.List;

/** Runner of the tests, which are the methods of these classes that are not private or static. */
public final class Tests {
    private static final List<Class<? extends Fixture>> CLASSES =
            List.of(ServiceTests.class, TokenTests.class, RegistryTests.class, TopicTests.class, OutageTests.class,
                    AccessTests.class, ControlTests.class, WatchTests.class, SecurityTests.class, NameTests.class,
                    MemberTests.class, ExampleTests.class);

    private Tests() { }

    public static void main(String[] wanted) throws ReflectiveOperationException, IOException {
        HostName.replaceDns();
        Runtime.getRuntime().addShutdownHook(
                new Thread(() -> ProcessHandle.current().descendants().forEach(ProcessHandle::destroyForcibly)));
        int passed = 0;
        int failed = 0;
        for (Class<? extends Fixture> type : CLASSES) {
            Method[] methods = type.getDeclaredMethods();
            Arrays.sort(methods, Comparator.comparing(Method::getName));
            for (Method method : methods) {
                String name = type.getName() + "." + method.getName();
                boolean isTest = (method.getModifiers() & (Modifier.PRIVATE | Modifier.STATIC)) == 0;
                if (isTest && (wanted.length == 0 || Arrays.stream(wanted).anyMatch(name::contains))) {
                    boolean passes = run(name, type, method);
                    passed += passes ? 1 : 0;
                    failed += passes ? 0 : 1;
                }
            }
        }
        System.out.println(passed + " passed, " + failed + " failed");
        System.exit(passed > 0 && failed == 0 ? 0 : 1);
    }

    private static boolean run(String name, Class<? extends Fixture> type, Method method)
            throws ReflectiveOperationException {
        Fixture fixture = type.getDeclaredConstructor().newInstance();
        long start = System.nanoTime();
        try {
            method.invoke(fixture);
            System.out.println("ok " + name + " (" + (System.nanoTime() - start) / 1_000_000 + " ms)");
            return true;
        } catch (InvocationTargetException failure) {
            Throwable error = failure.getCause();
            System.out.println("FAILED " + name);
            error.printStackTrace(System.out);
            fixture.log.forEach(line -> System.out.println("    log: " + line));
            return false;
        } finally {
            fixture.end();
        }
    }
}
