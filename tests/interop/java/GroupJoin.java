// Lets one consumer after another join a stable group of KIP-848 that reads the topic "wide", and
// prints for each the milliseconds until all partitions are owned again, in equal shares.
//
// Arguments: bootstrap servers, partitions, members, joins.

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

public final class GroupJoin {
    // The members of an earlier run stay in their group until their sessions expire.
    private static final String GROUP = "wide-" + ProcessHandle.current().pid();

    private GroupJoin() {}

    public static void main(String[] args) throws InterruptedException {
        int partitions = Integer.parseInt(args[1]);
        List<Member> members = new ArrayList<>();
        while (members.size() < Integer.parseInt(args[2])) {
            members.add(new Member(args[0]));
        }
        awaitBalance(members, partitions);
        for (int join = 0; join < Integer.parseInt(args[3]); join++) {
            // Joins must not be in step with heartbeats.
            Thread.sleep(1500 + (long) (1000 * Math.random()));
            long began = System.nanoTime();
            Member member = new Member(args[0]);
            members.add(member);
            awaitBalance(members, partitions);
            System.out.println((System.nanoTime() - began) / 1e6);
            members.remove(member);
            member.isRunning = false;
            member.thread.join();
            awaitBalance(members, partitions);
        }
        Runtime.getRuntime().halt(0);
    }

    private static void awaitBalance(List<Member> members, int partitions)
        throws InterruptedException {
        while (true) {
            var shares = members.stream().mapToInt(member -> member.owned).summaryStatistics();
            if (shares.getSum() == partitions && shares.getMax() - shares.getMin() <= 1) {
                return;
            }
            Thread.sleep(5);
        }
    }

    private static final class Member {
        final Thread thread;
        volatile int owned;
        volatile boolean isRunning = true;

        Member(String servers) {
            thread = new Thread(() -> run(servers));
            thread.start();
        }

        private void run(String servers) {
            Map<String, Object> settings = Map.of(
                "bootstrap.servers", servers, "group.id", GROUP, "group.protocol", "consumer",
                "enable.auto.commit", false, "fetch.max.wait.ms", 10_000);
            var bytes = new ByteArrayDeserializer();
            try (var consumer = new KafkaConsumer<>(settings, bytes, bytes)) {
                consumer.subscribe(List.of("wide"));
                while (isRunning) {
                    consumer.poll(Duration.ofMillis(100));
                    owned = consumer.assignment().size();
                }
            }
        }
    }
}
