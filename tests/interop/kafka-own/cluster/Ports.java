package heliograph;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.util.Optional;
import java.util.stream.IntStream;
import org.apache.kafka.common.utils.Utils;

/**
 * Ports that stay free while a node is down: below the ephemeral range and that of the Python
 * tests, in a block that this JVM claims by listening on its first port.
 */
final class Ports {
    private static final int FIRST = 10_000;
    private static final int BLOCKS = 4;
    private static final int BLOCK_SIZE = 500;
    private static final ServerSocket CLAIM = IntStream.range(0, BLOCKS)
        .mapToObj(block -> bind(FIRST + block * BLOCK_SIZE)).flatMap(Optional::stream).findFirst()
        .orElseThrow(() -> new IllegalStateException("no free block of ports from " + FIRST));
    private static int tried;

    private Ports() {
    }

    static synchronized int next() {
        for (int attempt = 0; attempt < BLOCK_SIZE; attempt++) {
            int port = CLAIM.getLocalPort() + tried++ % BLOCK_SIZE;
            Optional<ServerSocket> probe = bind(port);
            if (probe.isPresent()) {
                Utils.closeQuietly(probe.get(), "port " + port);
                return port;
            }
        }
        throw new IllegalStateException("no free port from " + CLAIM.getLocalPort());
    }

    private static Optional<ServerSocket> bind(int port) {
        try {
            return Optional.of(new ServerSocket(port, 1, InetAddress.getLoopbackAddress()));
        } catch (IOException inUse) {
            return Optional.empty();
        }
    }
}
