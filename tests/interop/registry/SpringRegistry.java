// Registers and fetches two versions of a schema, with Spring Cloud Stream's client of Confluent's
// API. Usage: SpringRegistry URL

import java.util.List;
import org.springframework.cloud.stream.schema.registry.client.ConfluentSchemaRegistryClient;

public class SpringRegistry {
    public static void main(String[] arguments) {
        var client = new ConfluentSchemaRegistryClient();
        client.setEndpoint(arguments[0]);
        for (String schema : List.of("\"int\"", "\"long\"")) {
            var registered = client.register("java", "avro", schema);
            String byId = client.fetch(registered.getId());
            String byVersion = client.fetch(registered.getSchemaReference());
            if (!schema.equals(byId) || !schema.equals(byVersion)) {
                throw new AssertionError(schema + " became " + byId + " and " + byVersion);
            }
        }
    }
}
