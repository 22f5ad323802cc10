// Commits transactions of one small record to the topic "orders", one after the other.
//
//   rate SERVERS PRODUCERS SECONDS   prints transactions per second. The producers take turns,
//                                    so only one transaction is open at a time.
//   first SERVERS…                   prints for each cluster the milliseconds from a new
//                                    producer to the end of its first commit

import java.util.Arrays;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

public final class TransactionRate {
    private static final String VALUE = "v".repeat(100);
    private static final int DEFAULT_BACKOFF_MS = 100;
    // Otherwise a rate would mostly measure the pauses after CONCURRENT_TRANSACTIONS.
    private static final int SHORT_BACKOFF_MS = 1;

    private TransactionRate() {}

    public static void main(String[] args) {
        if (args[0].equals("rate")) {
            System.out.println(rate(args[1], Integer.parseInt(args[2]), Long.parseLong(args[3])));
            return;
        }
        for (String servers : Arrays.copyOfRange(args, 1, args.length)) {
            long began = System.nanoTime();
            try (var producer = producer(servers, 0, DEFAULT_BACKOFF_MS)) {
                commitOne(producer);
                System.out.println((System.nanoTime() - began) / 1e6);
            }
        }
    }

    private static KafkaProducer<String, String> producer(String servers, int id, int backoffMs) {
        var producer = new KafkaProducer<>(
            Map.of("bootstrap.servers", servers, "transactional.id", "bench-" + id, "linger.ms", 0,
                "retry.backoff.ms", backoffMs),
            new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }

    private static double rate(String servers, int producerCount, long seconds) {
        var producers = IntStream.range(0, producerCount)
            .mapToObj(id -> producer(servers, id, SHORT_BACKOFF_MS)).toList();
        // The first transaction of a producer also opens its connections.
        producers.forEach(TransactionRate::commitOne);
        long began = System.nanoTime();
        int count = 0;
        for (; System.nanoTime() - began < seconds * 1e9; count++) {
            commitOne(producers.get(count % producerCount));
        }
        double rate = count / ((System.nanoTime() - began) / 1e9);
        producers.forEach(KafkaProducer::close);
        return rate;
    }

    private static void commitOne(KafkaProducer<String, String> producer) {
        producer.beginTransaction();
        producer.send(new ProducerRecord<>("orders", VALUE));
        // Otherwise this client sometimes sends EndTxn before its only batch, which is fatal.
        producer.flush();
        producer.commitTransaction();
    }
}
