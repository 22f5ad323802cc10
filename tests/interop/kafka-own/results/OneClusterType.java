package heliograph;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.ExtensionContext;

/**
 * Kafka runs most tests twice, with separate controllers and with controllers in the brokers. Both
 * get separate controllers here, so of two consecutive runs that differ in nothing else, only the
 * first happens.
 */
public final class OneClusterType implements ExecutionCondition {
    static final String REASON = "ran with the other cluster type";
    private static final String ISOLATED = "Type=Raft-Isolated";
    private static final String COMBINED = "Type=Raft-Combined";

    private record Invocation(String name, boolean ran) {
    }

    private final Map<String, Invocation> previous = new ConcurrentHashMap<>();

    @Override
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
        String name = context.getDisplayName().replaceAll("\\[\\d+]", "");
        if (!name.contains(ISOLATED) && !name.contains(COMBINED)) {
            return ConditionEvaluationResult.enabled("not a test of a cluster");
        }
        String template = context.getParent().map(ExtensionContext::getUniqueId).orElse("");
        Invocation last = previous.get(template);
        boolean twin = last != null && last.ran && last.name.equals(otherType(name));
        previous.put(template, new Invocation(name, !twin));
        return twin ? ConditionEvaluationResult.disabled(REASON)
            : ConditionEvaluationResult.enabled("the first of its kind");
    }

    private static String otherType(String name) {
        return name.contains(ISOLATED)
            ? name.replace(ISOLATED, COMBINED) : name.replace(COMBINED, ISOLATED);
    }
}
