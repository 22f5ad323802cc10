// Starts a cluster, writes this many records, and prints how many it reads back.

import io.heliograph.Cluster;
import java.util.Arrays;

public final class RoundTrip {
    public static void main(String[] args) {
        var values = new String[Integer.parseInt(args[0])];
        Arrays.fill(values, "one book");
        try (var cluster = Cluster.builder().topic("orders", 1).start()) {
            cluster.produce("orders", values);
            System.out.println(cluster.consume("orders").size());
        }
    }
}
