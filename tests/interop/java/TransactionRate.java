// Commits transactions of one small record to the topic "orders", one after the other.
//
//   rate SERVERS SECONDS   prints transactions per second, after a warm-up of the same length
//   first SERVERS…         prints for each cluster the milliseconds from a new producer to the
//                          end of its first commit

import java.util.Arrays;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

public final class TransactionRate {
    private static final String VALUE = "v".repeat(100);

    private TransactionRate() {}

    public static void main(String[] args) {
        if (args[0].equals("rate")) {
            try (var producer = producer(args[1])) {
                rate(producer, Long.parseLong(args[2]));
                System.out.println(rate(producer, Long.parseLong(args[2])));
            }
            return;
        }
        for (String servers : Arrays.copyOfRange(args, 1, args.length)) {
            long began = System.nanoTime();
            try (var producer = producer(servers)) {
                commitOne(producer);
                System.out.println((System.nanoTime() - began) / 1e6);
            }
        }
    }

    private static KafkaProducer<String, String> producer(String servers) {
        var producer = new KafkaProducer<>(
            Map.of("bootstrap.servers", servers, "transactional.id", "bench", "linger.ms", 0),
            new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }

    private static double rate(KafkaProducer<String, String> producer, long seconds) {
        long began = System.nanoTime();
        long count = 0;
        for (; System.nanoTime() - began < seconds * 1e9; count++) {
            commitOne(producer);
        }
        return count / ((System.nanoTime() - began) / 1e9);
    }

    private static void commitOne(KafkaProducer<String, String> producer) {
        producer.beginTransaction();
        producer.send(new ProducerRecord<>("orders", VALUE));
        // Otherwise this client sometimes sends EndTxn before its only batch, which is fatal.
        producer.flush();
        producer.commitTransaction();
    }
}
