package io.heliograph;

/** The cluster refused a command. */
public final class ChaosException extends HeliographException {
    private static final long serialVersionUID = 1;

    private final String kind;

    ChaosException(String kind, String message) {
        super(message);
        this.kind = kind;
    }

    /** The reason, such as "no-match", "invalid" or "timed-out". */
    public String kind() {
        return kind;
    }
}
