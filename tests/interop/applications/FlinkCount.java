// Counts the words of the topic "lines" with Flink, exactly once, and writes each step of each
// count to the topic "counts". Its arguments are the bootstrap servers, the uid of the sink, its
// transaction naming strategy, and Flink's settings as KEY=VALUE.
//
// Reads one command: "stop" takes a savepoint and commits its transaction; "crash" takes one and
// leaves its transaction prepared. Exits with 1 if the job fails.

import java.util.Arrays;
import java.util.Scanner;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SerializationSchema;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.java.tuple.Tuple2;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.core.execution.JobClient;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

public final class FlinkCount {
    private FlinkCount() {}

    public static void main(String[] args) throws Exception {
        Configuration settings = new Configuration();
        // No periodic checkpoint commits, so each savepoint has a transaction with records.
        settings.setString("execution.checkpointing.interval", "1 h");
        settings.setString("execution.checkpointing.min-pause", "1 h");
        settings.setString("restart-strategy.type", "none");
        settings.setString("rest.bind-address", "127.0.0.1");
        settings.setString("jobmanager.bind-host", "127.0.0.1");
        for (String setting : Arrays.copyOfRange(args, 3, args.length)) {
            settings.setString(setting.split("=")[0], setting.split("=")[1]);
        }
        var flink = StreamExecutionEnvironment.createLocalEnvironment(2, settings);
        flink.fromSource(source(args[0]), WatermarkStrategy.noWatermarks(), "lines").uid("lines")
            .map(word -> Tuple2.of(word, 1)).returns(Types.TUPLE(Types.STRING, Types.INT))
            .keyBy(count -> count.f0)
            .sum(1).uid("sums")
            .sinkTo(sink(args[0], TransactionNamingStrategy.valueOf(args[2]))).uid(args[1]);
        JobClient job = flink.executeAsync();
        job.getJobExecutionResult().whenComplete((result, error) -> {
            if (error != null) {
                error.printStackTrace();
                Runtime.getRuntime().halt(1);
            }
        });
        var savepoint = new Scanner(System.in).next().equals("stop")
            ? job.stopWithSavepoint(false, null, SavepointFormatType.CANONICAL)
            : job.triggerSavepoint(null, SavepointFormatType.CANONICAL);
        System.out.println("savepoint: " + savepoint.get());
        Runtime.getRuntime().halt(0);
    }

    private static KafkaSource<String> source(String bootstrap) {
        return KafkaSource.<String>builder()
            .setBootstrapServers(bootstrap)
            .setTopics("lines")
            .setGroupId("word-count")
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
    }

    private static KafkaSink<Tuple2<String, Integer>> sink(
            String bootstrap, TransactionNamingStrategy naming) {
        var records = KafkaRecordSerializationSchema.<Tuple2<String, Integer>>builder()
            .setTopic("counts")
            .setKeySerializationSchema(new Field(0))
            .setValueSerializationSchema(new Field(1))
            .build();
        return KafkaSink.<Tuple2<String, Integer>>builder()
            .setBootstrapServers(bootstrap)
            .setRecordSerializer(records)
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix("word-count")
            .setTransactionNamingStrategy(naming)
            // Flink's default of an hour exceeds the brokers' transaction.max.timeout.ms.
            .setProperty("transaction.timeout.ms", "900000")
            .build();
    }

    // Not a lambda, whose type Flink could not infer.
    private record Field(int index) implements SerializationSchema<Tuple2<String, Integer>> {
        @Override
        public byte[] serialize(Tuple2<String, Integer> count) {
            return count.getField(index).toString().getBytes();
        }
    }
}
