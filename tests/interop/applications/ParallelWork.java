// Processes a topic in any order with Confluent's Parallel Consumer, until its standard input is
// closed. It prints the key of each finished record. The group has the topic's name.
//
// Arguments: bootstrap servers, topic, the key of a record that always fails and is retried.

import io.confluent.parallelconsumer.PCRetriableException;
import io.confluent.parallelconsumer.ParallelConsumerOptions;
import io.confluent.parallelconsumer.ParallelStreamProcessor;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

public final class ParallelWork {
    private ParallelWork() {}

    public static void main(String[] args) throws IOException {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", args[0], "group.id", args[1], "enable.auto.commit", false,
            "auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(
            settings, new StringDeserializer(), new StringDeserializer());
        var options = ParallelConsumerOptions.<String, String>builder()
            .consumer(consumer)
            .ordering(ParallelConsumerOptions.ProcessingOrder.UNORDERED)
            .commitMode(ParallelConsumerOptions.CommitMode.PERIODIC_CONSUMER_SYNC)
            .commitInterval(Duration.ofMillis(200))
            .build();
        var processor = ParallelStreamProcessor.createEosStreamProcessor(options);
        processor.subscribe(List.of(args[1]));
        processor.poll(record -> {
            if (record.key().equals(args[2])) {
                throw new PCRetriableException("not yet");
            }
            System.out.println("finished " + record.key());
        });
        System.in.readAllBytes();
        processor.closeDontDrainFirst();
        System.exit(0);
    }
}
