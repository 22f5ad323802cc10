package io.heliograph;

import java.util.OptionalInt;

/** The cluster refused a command. */
public final class ChaosException extends HeliographException {
    private static final long serialVersionUID = 1;

    private final String kind;
    private final Integer code;

    ChaosException(String kind, String message) {
        this(kind, message, null);
    }

    ChaosException(String kind, String message, Integer code) {
        super(message);
        this.kind = kind;
        this.code = code;
    }

    /** The reason, such as "no-match", "invalid" or "timed-out". */
    public String kind() {
        return kind;
    }

    /** Kafka's error code, if an operation on a mirror was refused. */
    public OptionalInt code() {
        return code == null ? OptionalInt.empty() : OptionalInt.of(code);
    }
}
