// Sends every reader of a test's Kafka to a follower: replica.selector.class=FollowerSelector

import java.util.Optional;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.replica.*;

public class FollowerSelector implements ReplicaSelector {
    public Optional<ReplicaView> select(
            TopicPartition partition, ClientMetadata client, PartitionView view) {
        return view.replicas().stream().filter(one -> !one.equals(view.leader())).findAny();
    }
}
