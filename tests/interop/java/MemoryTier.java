// Tiered storage for a test's Kafka: remote.log.storage.manager.class.name=MemoryTier
// The file in rsm.config.speed.file may hold the bytes per second of each read.

import java.io.*;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.*;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.server.log.remote.storage.*;

public class MemoryTier implements RemoteStorageManager {
    private static final String LOG = "LOG";
    private final Map<RemoteLogSegmentId, Map<String, byte[]>> segments =
        new ConcurrentHashMap<>();
    private Path speedFile;

    public Optional<RemoteLogSegmentMetadata.CustomMetadata> copyLogSegmentData(
            RemoteLogSegmentMetadata segment, LogSegmentData data) throws RemoteStorageException {
        try {
            segments.put(segment.remoteLogSegmentId(), Map.of(
                LOG, Files.readAllBytes(data.logSegment()),
                IndexType.OFFSET.name(), Files.readAllBytes(data.offsetIndex()),
                IndexType.TIMESTAMP.name(), Files.readAllBytes(data.timeIndex())));
        } catch (IOException error) {
            throw new RemoteStorageException(error);
        }
        return Optional.empty();
    }

    public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int start) {
        return fetchLogSegment(segment, start, segment.segmentSizeInBytes() - 1);
    }

    public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int start, int last) {
        byte[] log = segments.get(segment.remoteLogSegmentId()).get(LOG);
        return new FilterInputStream(new ByteArrayInputStream(log, start, last - start + 1)) {
            public int read(byte[] buffer, int offset, int length) throws IOException {
                int count = super.read(buffer, offset, length);
                delay(count);
                return count;
            }
        };
    }

    // Reads the speed again and again, so that no read outlasts the limit that slowed it down.
    private void delay(int bytes) throws IOException {
        long began = System.nanoTime();
        while (Files.exists(speedFile)) {
            String speed = Files.readString(speedFile);
            long due = speed.isEmpty() ? 0 : bytes * 1_000_000_000L / Long.parseLong(speed);
            long left = due - (System.nanoTime() - began);
            if (left <= 0 || Thread.currentThread().isInterrupted()) {
                return;
            }
            LockSupport.parkNanos(Math.min(left, 100_000_000));
        }
    }

    public InputStream fetchIndex(RemoteLogSegmentMetadata segment, IndexType type) {
        return new ByteArrayInputStream(
            segments.get(segment.remoteLogSegmentId()).getOrDefault(type.name(), new byte[0]));
    }

    public void deleteLogSegmentData(RemoteLogSegmentMetadata segment) {
        segments.remove(segment.remoteLogSegmentId());
    }

    public void configure(Map<String, ?> settings) {
        speedFile = Path.of((String) settings.get("speed.file"));
    }

    public void close() {}
}
