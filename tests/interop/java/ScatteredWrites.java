// Several producers write records of 100 bytes to all partitions of a topic, at a rate at which
// nearly every batch has one record. Prints a line once each producer has written to each
// partition, and then the number of further records once those are acknowledged.

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class ScatteredWrites {
    private static final byte[] VALUE = new byte[100];

    // Arguments: bootstrap servers, topic, producers, records per second in total, seconds.
    public static void main(String[] args) throws Exception {
        Map<String, Object> settings =
            Map.of("bootstrap.servers", args[0], "acks", "all", "linger.ms", 0);
        var bytes = new ByteArraySerializer();
        List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
        try {
            while (producers.size() < Integer.parseInt(args[2])) {
                producers.add(new KafkaProducer<>(settings, bytes, bytes));
            }
            int partitions = producers.get(0).partitionsFor(args[1]).size();
            int rate = Integer.parseInt(args[3]);
            int records = rate * Integer.parseInt(args[4]);
            write(producers, args[1], partitions, partitions * producers.size(), rate);
            System.out.println();
            write(producers, args[1], partitions, records, rate);
            System.out.println(records);
        } finally {
            producers.forEach(KafkaProducer::close);
        }
    }

    // In each round, every producer sends one record, each to another partition.
    private static void write(List<KafkaProducer<byte[], byte[]>> producers, String topic,
            int partitions, int records, int rate) throws Exception {
        List<Future<?>> writes = new ArrayList<>();
        long began = System.nanoTime();
        for (int round = 0; writes.size() < records; round++) {
            for (int index = 0; index < producers.size() && writes.size() < records; index++) {
                int partition = (round + index * partitions / producers.size()) % partitions;
                var record = new ProducerRecord<byte[], byte[]>(topic, partition, null, VALUE);
                writes.add(producers.get(index).send(record));
            }
            long due = began + writes.size() * 1_000_000_000L / rate;
            LockSupport.parkNanos(due - System.nanoTime());
        }
        for (Future<?> write : writes) {
            write.get();
        }
    }
}
