package io.heliograph;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.lang.reflect.InvocationTargetException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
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
                var code = error.code();
                var cause = code.isPresent() ? "code " + code.getAsInt() : error.kind();
                respond("error", cause + ": " + error.getMessage());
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
        var isBase64 = options.remove("base64") != null;
        options.replaceAll(
                (key, value) -> key.endsWith("_ms") ? Duration.ofMillis((Long) value) : value);
        if (name.equals("slow")) {
            args.set(2, Duration.ofMillis((Long) args.get(2)));
        }
        switch (name) {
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
            case "produce" -> args.set(1, records((List<?>) args.get(1), isBase64));
            case "events", "requests" ->
                    args = options.isEmpty() ? args : List.of(configure(new Filter(), options));
            case "start_mirror_topics" -> args.addAll(options.isEmpty() ? List.of()
                    : List.of(configure(new StartMirrorTopicsOptions(), options)));
            case "clear" -> args.addAll(options.isEmpty() ? List.of(List.of()) : options.values());
            default -> args.addAll(options.values());
        }
        return toJson(invoke(receiver, name, args), isBase64);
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
        var field = effect instanceof Map<?, ?> fields ? fields.entrySet().iterator().next()
                : Map.entry(effect, "");
        var rule = switch ((String) field.getKey()) {
            case "error" -> Rule.error(api, (String) field.getValue());
            case "bare_error" -> Rule.bareError(api, (String) field.getValue());
            case "delay_ms" -> Rule.delay(api, Duration.ofMillis((Long) field.getValue()));
            case "throttle_ms" -> Rule.throttle(api, Duration.ofMillis((Long) field.getValue()));
            case "close" -> Rule.close(api);
            case "lose_response" -> Rule.loseResponse(api);
            case "hold" -> Rule.hold(api);
            case "hold_response" -> Rule.holdResponse(api);
            case "corrupt" -> Rule.corrupt(api);
            case "count" -> Rule.countOnly(api);
            default -> throw new IllegalArgumentException("unknown effect " + effect);
        };
        return configure(rule, options);
    }

    private static Object records(List<?> given, boolean isBase64) throws Throwable {
        if (!isBase64 && given.stream().allMatch(String.class::isInstance)) {
            return given;
        }
        var records = new ArrayList<>();
        for (var item : given) {
            var fields = new HashMap<>(
                    item instanceof Map ? Json.object(item) : Map.of("value", item));
            var value = (String) fields.remove("value");
            var record = isBase64 ? NewRecord.of(Base64.getDecoder().decode(value))
                    : NewRecord.of(value);
            var headers = Json.object(fields.getOrDefault("headers", Map.of()));
            fields.remove("headers");
            for (var key : headers.keySet()) {
                record = record.header(key, (String) headers.get(key));
            }
            records.add(configure(record, fields));
        }
        return records.toArray(NewRecord[]::new);
    }

    /** Calls the method for each option of an immutable object, such as a rule. */
    private static Object configure(Object object, Map<String, Object> options) throws Throwable {
        for (var name : options.keySet()) {
            var value = options.get(name);
            var args = value.equals(true) ? List.of() : List.of(value);
            object = invoke(object, name.replaceAll("_ms$", ""), args);
        }
        return object;
    }

    /** Gives the library's records the form that they have in the HTTP API. */
    private static Object toJson(Object value, boolean isBase64) throws Throwable {
        if (value instanceof List<?> list) {
            var items = new ArrayList<>();
            for (var item : list) {
                items.add(toJson(item, isBase64));
            }
            return items;
        } else if (!(value instanceof Record)) {
            return value;
        }
        var fields = new HashMap<String, Object>();
        for (var component : value.getClass().getRecordComponents()) {
            var name = component.getName().replace("Bytes", "").replaceAll("[A-Z]", "_$0")
                    .toLowerCase(Locale.ROOT);
            var field = component.getAccessor().invoke(value);
            if (field instanceof Instant time) {
                fields.put(name + "_ms", time.toEpochMilli());
            } else if (field instanceof Duration duration) {
                fields.put(name + "_ms", duration.toMillis());
            } else if (field instanceof byte[] bytes) {
                fields.put(name, isBase64 ? Base64.getEncoder().encodeToString(bytes)
                        : invoke(value, name, List.of()));
            } else {
                fields.put(name, toJson(field, isBase64));
            }
        }
        return fields;
    }

    /** Calls the first method of that name whose parameters take the arguments. */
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
                } catch (IllegalArgumentException wrongTypes) {
                    // Another overload may fit.
                } catch (InvocationTargetException error) {
                    throw error.getCause();
                }
            }
        }
        throw new NoSuchMethodException(name + args);
    }

    private static Object convert(Object value, Class<?> type) {
        if (type == int.class && value instanceof Long number) {
            return number.intValue();
        } else if (type == String[].class && value instanceof List<?> list) {
            return list.toArray(String[]::new);
        } else if (type == String[].class && value instanceof String one) {
            return new String[] {one};
        } else if (type == Path.class) {
            return Path.of((String) value);
        } else if (type == Chaos.Disk.class) {
            return Chaos.Disk.valueOf(value.toString().toUpperCase(Locale.ROOT));
        }
        return type == Target.class ? new Target(value.toString()) : value;
    }
}
