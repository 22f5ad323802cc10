package io.heliograph;

import static java.util.Comparator.comparing;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/** Shows the end of a cluster's journal after a failed test, and saves all of it. */
final class FailureReport {
    private static final int LINES_MAX = 15;
    private static final String DROPPED =
            "The journal was full, and has dropped its oldest entries.";

    private FailureReport() {}

    /** Reports an error in the text, because an exception would distract from the test's own. */
    static String describeJournal(Chaos chaos) {
        var text = new StringBuilder();
        try {
            var last = merge(fetch(chaos, "events", new Filter().last(LINES_MAX)),
                    fetch(chaos, "requests", new Filter().last(LINES_MAX).errors().all()));
            text.append("The last events, and the requests that got errors (times in UTC):\n");
            last.stream().skip(Math.max(0, last.size() - LINES_MAX))
                    .map(json -> json.containsKey("api")
                            ? Journal.Request.of(json) : Journal.Event.of(json))
                    .forEach(entry -> text.append(entry).append('\n'));
            text.append("The whole journal is in " + save(chaos) + "\n");
        } catch (IOException | RuntimeException error) {
            // The further lines repeat the cluster's output.
            var reason = error.toString().lines().findFirst().orElseThrow().replaceAll(":$", "");
            text.append("The journal could not be saved: " + reason + "\n");
        }
        return text.toString();
    }

    private static Path save(Chaos chaos) throws IOException {
        var events = fetch(chaos, "events", new Filter().all());
        var requests = fetch(chaos, "requests", new Filter().all());
        var file = Files.createTempFile("heliograph-journal-", ".jsonl");
        try (var writer = Files.newBufferedWriter(file)) {
            if (events.dropped() || requests.dropped()) {
                writer.write(Json.write(Map.of("note", DROPPED)) + "\n");
            }
            for (var entry : merge(events, requests)) {
                writer.write(Json.write(entry) + "\n");
            }
        }
        return file;
    }

    private static Journal.Page<Map<String, Object>> fetch(
            Chaos chaos, String route, Filter filter) {
        return Journal.Page.of(chaos.query(route, filter.fields), entry -> entry);
    }

    private static List<Map<String, Object>> merge(
            Journal.Page<Map<String, Object>> events, Journal.Page<Map<String, Object>> requests) {
        return Stream.concat(events.entries().stream(), requests.entries().stream())
                .sorted(comparing(Journal::timeOf)).toList();
    }
}
