// Uses Debezium's schema history in the topic "history" as its MySQL connector does: recovers the
// tables, prints them, and records further statements. Its arguments are the bootstrap servers and
// those statements.

import io.debezium.config.Configuration;
import io.debezium.connector.mysql.antlr.MySqlAntlrDdlParser;
import io.debezium.relational.Tables;
import io.debezium.relational.history.SchemaHistoryListener;
import io.debezium.storage.kafka.history.KafkaSchemaHistory;
import java.util.Arrays;
import java.util.Map;

public final class DebeziumHistory {
    private static final Map<String, ?> SERVER = Map.of("server", "shop");
    private static final Map<String, ?> POSITION = Map.of("position", 1);

    private DebeziumHistory() {}

    public static void main(String[] args) throws Exception {
        Configuration settings = Configuration.from(Map.of(
            "schema.history.internal.name", "shop",
            "schema.history.internal.kafka.bootstrap.servers", args[0],
            "schema.history.internal.kafka.topic", "history"));
        KafkaSchemaHistory history = new KafkaSchemaHistory();
        history.configure(settings, null, SchemaHistoryListener.NOOP, true);
        history.start();
        Tables tables = new Tables();
        if (history.storageExists()) {
            history.recover(Map.of(SERVER, POSITION), tables, new MySqlAntlrDdlParser());
        } else {
            history.initializeStorage();
        }
        for (var id : tables.tableIds()) {
            System.out.println("table: " + id + " " + tables.forTable(id).retrieveColumnNames());
        }
        for (String statement : Arrays.copyOfRange(args, 1, args.length)) {
            history.record(SERVER, POSITION, "shop", statement);
        }
        history.stop();
    }
}
