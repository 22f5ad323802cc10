// Copies each order to the topic "invoices" with Flink, exactly once. It takes a checkpoint every
// 40 s, and resumes from the newest one in the directory "checkpoints".

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

public final class FlinkBilling {
    private FlinkBilling() {}

    public static void main(String[] args) throws Exception {
        String bootstrap = System.getenv("KAFKA_BOOTSTRAP_SERVERS");
        Path checkpoints = Files.createDirectories(Path.of("checkpoints").toAbsolutePath());
        var settings = new Configuration();
        settings.setString("execution.checkpointing.interval", "40 s");
        settings.setString("execution.checkpointing.dir", checkpoints.toUri().toString());
        settings.setString("rest.bind-address", "127.0.0.1");
        try (var files = Files.walk(checkpoints)) {
            files.filter(file -> file.endsWith("_metadata"))
                .max(Comparator.comparingLong(file -> file.toFile().lastModified()))
                .ifPresent(file -> settings.setString(
                    "execution.state-recovery.path", file.getParent().toUri().toString()));
        }
        var orders = KafkaSource.<String>builder().setBootstrapServers(bootstrap)
            .setTopics("orders").setGroupId("billing")
            .setValueOnlyDeserializer(new SimpleStringSchema()).build();
        var invoices = KafkaSink.<String>builder().setBootstrapServers(bootstrap)
            .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                .setTopic("invoices").setValueSerializationSchema(new SimpleStringSchema())
                .build())
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix("billing").setProperty("transaction.timeout.ms", "900000")
            .build();
        var flink = StreamExecutionEnvironment.createLocalEnvironment(1, settings);
        flink.fromSource(orders, WatermarkStrategy.noWatermarks(), "orders").uid("orders")
            .sinkTo(invoices).uid("invoices");
        flink.execute();
    }
}
