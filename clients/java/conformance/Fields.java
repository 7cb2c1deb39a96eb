import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import switchboard.service.Call;
import switchboard.service.MemberRule;
import switchboard.service.MessageRange;
import switchboard.service.MessageRule;
import switchboard.service.Push;
import switchboard.service.Receiver;
import switchboard.service.Service;
import switchboard.service.Watch;
import switchboard.service.WatchOptions;

/** Driver for clients/conformance/fields. */
final class Fields {
    private static final String NAME = "sample";

    private Fields() { }

    public static void main(String[] arguments) throws IOException {
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (Service service = Service.builder(lines.readLine()).build()) {
            Map<String, Callable<Object>> calls = callsOf(service);
            System.out.println(String.join(" ", calls.keySet()));
            lines.lines().forEach(operation -> System.out.println(resultOf(calls.get(operation))));
        }
    }

    private static Map<String, Callable<Object>> callsOf(Service service) {
        Receiver user = Receiver.user(NAME);
        Push push = Push.of(1).idempotencyKey(NAME);
        List<String> names = List.of(NAME);

        Map<String, Callable<Object>> calls = new TreeMap<>();
        calls.put("watch", () -> firstEvent(service));
        calls.put("pushToUser", () -> service.push(user, push).get());
        calls.put("pushBatch", () -> service.pushBatch(List.of(new Service.Item(user, Push.of(1))), NAME).get());
        calls.put("pushToUsers", () -> service.pushToUsers(names, push).get());
        calls.put("callUser", () -> service.call(NAME, Call.of(NAME, 1)).get());
        calls.put("getUser", () -> service.user(NAME).get());
        calls.put("getUsers", () -> service.users(names).get());
        calls.put("getConnection", () -> service.connection(NAME).get());
        calls.put("getTopic", () -> service.topic(NAME).get());
        calls.put("listTopicMembers", () -> service.members(NAME).get());
        calls.put("listTopicUsers", () -> service.topicUsers(NAME).get());
        calls.put("listRuleTopics", () -> service.ruleTopics(NAME).get());
        calls.put("listUserTopics", () -> service.userTopics(NAME).get());
        calls.put("subscribeUser", () -> service.subscribe(NAME, names).get());
        calls.put("disconnectUser", () -> service.disconnect(NAME).get());
        calls.put("logOutUser", () -> service.logout(NAME).get());
        calls.put("banUser", () -> service.ban(NAME).get());
        calls.put("listBans", () -> service.bans().get());
        calls.put("listUserMessages", () -> service.userMessages(NAME, MessageRange.all()).get());
        calls.put("confirmUserMessages", () -> service.confirmUserMessages(NAME, NAME).get());
        calls.put("setMessageRule", () -> service.setMessageRule(MessageRule.named(NAME)).get());
        calls.put("listMessageRules", () -> service.messageRules().get());
        calls.put("setMemberRule", () -> service.setMemberRule(MemberRule.named(NAME)).get());
        calls.put("listMemberRules", () -> service.memberRules().get());
        return calls;
    }

    private static Object firstEvent(Service service) {
        try (Watch watch = service.watch(WatchOptions.defaults().after(0)).join()) {
            return watch.iterator().next();
        }
    }

    private static String resultOf(Callable<Object> call) {
        try {
            return String.valueOf(publicPart(call.call()));
        } catch (Exception failure) {
            return "failed: " + failure;
        }
    }

    /** Everything that the public accessors of a result return. */
    private static Object publicPart(Object value) throws ReflectiveOperationException {
        if (value instanceof Optional<?> optional) {
            return publicPart(optional.orElse(null));
        }
        if (value instanceof Map<?, ?> map) {
            return List.of(map.keySet(), publicPart(List.copyOf(map.values())));
        }
        if (value instanceof List<?> list) {
            List<Object> items = new ArrayList<>();
            for (Object item : list) {
                items.add(publicPart(item));
            }
            return items;
        }

        boolean isOfLibrary = value != null && value.getClass().getPackage() == Service.class.getPackage();
        return isOfLibrary && !(value instanceof Enum<?>) ? accessorsOf(value) : value;
    }

    private static Map<String, Object> accessorsOf(Object result) throws ReflectiveOperationException {
        Map<String, Object> values = new TreeMap<>();
        if (result instanceof Exception exception) {
            values.put("message", exception.getMessage());
        }

        for (Method method : result.getClass().getDeclaredMethods()) {
            if (isAccessor(method)) {
                values.put(method.getName(), publicPart(method.invoke(result)));
            }
        }
        return values;
    }

    private static boolean isAccessor(Method method) {
        int modifiers = method.getModifiers();
        return Modifier.isPublic(modifiers) && !Modifier.isStatic(modifiers) && method.getParameterCount() == 0
                && !List.of("hashCode", "toString").contains(method.getName());
    }
}
