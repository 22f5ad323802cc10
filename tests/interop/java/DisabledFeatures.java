// Uses share groups and streams groups, and prints how each attempt ends.
//
// Arguments: bootstrap servers, a topic, a directory for the state of Kafka Streams.

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler;

public final class DisabledFeatures {
    private DisabledFeatures() {}

    private interface Attempt {
        void run() throws Throwable;
    }

    public static void main(String[] args) {
        Admin admin = Admin.create(Map.of("bootstrap.servers", args[0]));
        List<String> groups = List.of("disabled");
        report("describe a share group", () -> admin.describeShareGroups(groups).all().get());
        report("describe a streams group", () -> admin.describeStreamsGroups(groups).all().get());
        report("share consumer", () -> {
            var consumer = new KafkaShareConsumer<>(
                Map.of("bootstrap.servers", args[0], "group.id", "disabled"),
                new StringDeserializer(), new StringDeserializer());
            consumer.subscribe(List.of(args[1]));
            for (int polls = 0; polls < 300; polls++) {
                consumer.poll(Duration.ofMillis(100));
            }
        });
        report("streams group", () -> runStreams(args));
        Runtime.getRuntime().halt(0);
    }

    private static void runStreams(String[] args) throws Throwable {
        Properties settings = new Properties();
        settings.putAll(Map.of("bootstrap.servers", args[0], "application.id", "disabled",
            "group.protocol", "streams", "state.dir", args[2]));
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(args[1]).foreach((key, value) -> { });
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        CompletableFuture<Throwable> failure = new CompletableFuture<>();
        streams.setUncaughtExceptionHandler(error -> {
            failure.complete(error);
            return StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.start();
        throw failure.get(30, TimeUnit.SECONDS);
    }

    private static void report(String what, Attempt attempt) {
        try {
            attempt.run();
            System.out.println("outcome of " + what + ": no error");
        } catch (Throwable error) {
            Throwable cause = error;
            while (cause.getCause() != null) {
                cause = cause.getCause();
            }
            System.out.println("outcome of " + what + ": " + cause);
        }
    }
}
