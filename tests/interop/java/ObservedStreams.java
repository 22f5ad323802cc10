// Reads a topic with Kafka Streams: ObservedStreams BOOTSTRAP APPLICATION TOPIC KEY=VALUE...
// Prints "assigned PARTITION" when a task starts, "read PARTITION OFFSET" for a record, and
// "revoked PARTITION" when a task ends. A processor cannot tell whether its task was lost.

import java.util.Arrays;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.processor.api.Processor;
import org.apache.kafka.streams.processor.api.ProcessorContext;
import org.apache.kafka.streams.processor.api.Record;

public final class ObservedStreams implements Processor<byte[], byte[], Void, Void> {
    private ProcessorContext<Void, Void> context;

    public static void main(String[] args) {
        Properties settings = new Properties();
        settings.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, args[0]);
        settings.put(StreamsConfig.APPLICATION_ID_CONFIG, args[1]);
        settings.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.ByteArraySerde.class);
        settings.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.ByteArraySerde.class);
        settings.put(StreamsConfig.COMMIT_INTERVAL_MS_CONFIG, 100);
        for (String setting : Arrays.copyOfRange(args, 3, args.length)) {
            String[] parts = setting.split("=", 2);
            settings.put(parts[0], parts[1]);
        }
        Topology topology = new Topology()
            .addSource("source", args[2])
            .addProcessor("printer", ObservedStreams::new, "source");
        new KafkaStreams(topology, settings).start();
    }

    @Override
    public void init(ProcessorContext<Void, Void> context) {
        this.context = context;
        System.out.println("assigned " + context.taskId().partition());
    }

    @Override
    public void process(Record<byte[], byte[]> record) {
        var origin = context.recordMetadata().orElseThrow();
        System.out.println("read " + origin.partition() + " " + origin.offset());
    }

    @Override
    public void close() {
        System.out.println("revoked " + context.taskId().partition());
    }
}
