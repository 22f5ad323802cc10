package io.heliograph;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.reflect.InvocationTargetException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;

/**
 * Calls the public API for each request of test_scenarios.py. It is in the library's package only
 * to share its JSON code.
 */
public final class ScenarioRunner {
    private static final Duration MINUTE = Duration.ofMinutes(1);
    private static Cluster cluster;
    private static MirroredPair pair;

    public static void main(String[] unused) throws Throwable {
        var requests = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line; (line = requests.readLine()) != null; ) {
            var request = Json.read(line);
            try {
                respond("result", call((String) request.get("on"), (String) request.get("call"),
                        new ArrayList<>((List<?>) request.get("args")),
                        Json.object(request.get("options"))));
            } catch (ChaosException error) {
                respond("error", error.kind() + ": " + error.getMessage());
            } catch (HeliographException error) {
                respond("error", error.getMessage());
            }
        }
    }

    private static void respond(String key, Object value) {
        var json = Json.write(value instanceof Optional<?> maybe ? maybe.orElse(null) : value);
        System.out.writeBytes(("{\"" + key + "\":" + json + "}\n").getBytes(UTF_8));
        System.out.flush();
    }

    private static Object call(String on, String name, List<Object> args,
            Map<String, Object> options) throws Throwable {
        if (on.equals("new")) {
            start(name, options);
            return null;
        }
        var receiver = receiver(on);
        switch (name) {
            case "nodes" -> {
                return ((Cluster) receiver).nodes().stream()
                        .map(node -> Map.of("id", node.id(), "address", node.address())).toList();
            }
            case "stop" -> name = receiver instanceof Chaos ? "stop" : "close";
            case "inject" -> args = List.of(rule((String) args.get(0), args.get(1), options));
            case "run" -> args = List.of(args.get(0), args.subList(1, args.size()),
                    options.getOrDefault("input", ""), MINUTE);
            case "cut", "slow", "heal" -> args.add(options.keySet().stream()
                    .filter(option -> (Boolean) options.get(option))
                    .map(option -> Chaos.Link.valueOf(option.toUpperCase(Locale.ROOT)))
                    .toArray(Chaos.Link[]::new));
            case "await_rule" -> args.addAll(options.isEmpty() ? List.of() : List.of(
                    options.getOrDefault("hits", 1), options.getOrDefault("timeout_ms", MINUTE)));
            case "fail_over" ->
                    args = options.isEmpty() ? args : List.of(options.get("drain"), MINUTE);
            default -> args.addAll(options.values());
        }
        return invoke(receiver, name, args);
    }

    private static Object receiver(String path) throws Throwable {
        var dot = path.lastIndexOf('.');
        if (dot < 0) {
            return path.equals("pair") ? pair : cluster;
        }
        return invoke(receiver(path.substring(0, dot)), path.substring(dot + 1), List.of());
    }

    private static void start(String kind, Map<String, Object> options) throws Throwable {
        var builder = Cluster.builder();
        for (var name : options.keySet()) {
            var value = options.get(name);
            if (value instanceof Map<?, ?> entries) {
                for (var key : entries.keySet()) {
                    invoke(builder, name.replaceAll("s$", ""), List.of(key, entries.get(key)));
                }
            } else {
                invoke(builder, name, value.equals(true) ? List.of() : List.of(value));
            }
        }
        if (kind.equals("pair")) {
            pair = builder.startPair();
        } else {
            cluster = builder.start();
        }
    }

    private static Object rule(String api, Object effect, Map<String, Object> options)
            throws Throwable {
        Object rule;
        if (!(effect instanceof Map<?, ?> fields)) {
            rule = effect.equals("close") ? Rule.close(api) : Rule.loseResponse(api);
        } else if (fields.get("error") instanceof String error) {
            rule = Rule.error(api, error);
        } else {
            rule = Rule.delay(api, Duration.ofMillis((Long) fields.get("delay_ms")));
        }
        for (var name : options.keySet()) {
            rule = invoke(rule, name, List.of(options.get(name)));
        }
        return rule;
    }

    private static Object invoke(Object receiver, String name, List<?> args) throws Throwable {
        for (var method : receiver.getClass().getMethods()) {
            var types = method.getParameterTypes();
            if (method.getName().equalsIgnoreCase(name.replace("_", ""))
                    && types.length == args.size()) {
                var typed = new Object[types.length];
                for (var at = 0; at < types.length; at++) {
                    typed[at] = convert(args.get(at), types[at]);
                }
                try {
                    return method.invoke(receiver, typed);
                } catch (InvocationTargetException error) {
                    throw error.getCause();
                }
            }
        }
        throw new NoSuchMethodException(name + args);
    }

    private static Object convert(Object value, Class<?> type) {
        if (type == int.class) {
            return ((Number) value).intValue();
        } else if (type == Duration.class && value instanceof Long milliseconds) {
            return Duration.ofMillis(milliseconds);
        } else if (type == Chaos.Disk.class) {
            return Chaos.Disk.valueOf(value.toString().toUpperCase(Locale.ROOT));
        }
        return type == Target.class ? new Target(value.toString()) : value;
    }
}
