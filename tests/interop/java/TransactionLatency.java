// Several producers commit transactions of one small record, each one after the other. Prints the
// median and the mean of a transaction's duration, in microseconds.

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CyclicBarrier;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class TransactionLatency {
    private static final int RECORD_BYTES = 100;

    // Arguments: bootstrap servers, topic, producers, seconds of warm-up and again of measurement.
    // The transactional ids begin with the topic's name.
    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        var start = new CyclicBarrier(Integer.parseInt(args[2]));
        int seconds = Integer.parseInt(args[3]);
        List<Long> micros = Collections.synchronizedList(new ArrayList<>());
        List<Thread> threads = new ArrayList<>();
        for (int index = 0; index < start.getParties(); index++) {
            var producer = producer(args[0], args[1] + "-" + index);
            threads.add(new Thread(() -> {
                try (producer) {
                    producer.initTransactions();
                    start.await();
                    commit(producer, args[1], seconds);
                    micros.addAll(commit(producer, args[1], seconds));
                } catch (Exception error) {
                    throw new IllegalStateException(error);
                }
            }));
        }
        threads.forEach(Thread::start);
        for (Thread thread : threads) {
            thread.join();
        }
        Collections.sort(micros);
        long sum = micros.stream().mapToLong(Long::longValue).sum();
        System.out.println(micros.get(micros.size() / 2) + " " + sum / micros.size());
    }

    private static KafkaProducer<byte[], byte[]> producer(String servers, String id) {
        var bytes = new ByteArraySerializer();
        return new KafkaProducer<>(
            Map.of("bootstrap.servers", servers, "transactional.id", id, "linger.ms", 0),
            bytes, bytes);
    }

    private static List<Long> commit(
            KafkaProducer<byte[], byte[]> producer, String topic, int seconds) throws Exception {
        List<Long> micros = new ArrayList<>();
        long end = System.nanoTime() + seconds * 1_000_000_000L;
        for (long began = System.nanoTime(); began < end; began = System.nanoTime()) {
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(topic, new byte[RECORD_BYTES])).get();
            producer.commitTransaction();
            micros.add((System.nanoTime() - began) / 1000);
        }
        return micros;
    }
}
