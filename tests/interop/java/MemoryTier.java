// Tiered storage for a test's Kafka: remote.log.storage.manager.class.name=MemoryTier

import java.io.*;
import java.nio.file.Files;
import java.util.*;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.server.log.remote.storage.*;

public class MemoryTier implements RemoteStorageManager {
    private static final String LOG = "LOG";
    private final Map<RemoteLogSegmentId, Map<String, byte[]>> segments =
        new ConcurrentHashMap<>();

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
        return new ByteArrayInputStream(log, start, last - start + 1);
    }

    public InputStream fetchIndex(RemoteLogSegmentMetadata segment, IndexType type) {
        return new ByteArrayInputStream(
            segments.get(segment.remoteLogSegmentId()).getOrDefault(type.name(), new byte[0]));
    }

    public void deleteLogSegmentData(RemoteLogSegmentMetadata segment) {
        segments.remove(segment.remoteLogSegmentId());
    }

    public void configure(Map<String, ?> settings) {}

    public void close() {}
}
