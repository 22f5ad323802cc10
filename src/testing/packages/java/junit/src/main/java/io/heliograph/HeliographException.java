package io.heliograph;

/** A cluster or a tool failed. The message includes what it printed. */
public class HeliographException extends RuntimeException {
    private static final long serialVersionUID = 1;

    public HeliographException(String message) {
        super(message);
    }

    public HeliographException(String message, Throwable cause) {
        super(message, cause);
    }
}
