package io.heliograph;

import java.util.List;

/** The options of {@link Cluster#startMirrorTopics}. Each method returns a changed copy. */
public final class StartMirrorTopicsOptions {
    final List<String> exclude;
    final boolean mayDiscard;

    /** Excludes no topic, and discards no record. */
    public StartMirrorTopicsOptions() {
        this(List.of(), false);
    }

    private StartMirrorTopicsOptions(List<String> exclude, boolean mayDiscard) {
        this.exclude = exclude;
        this.mayDiscard = mayDiscard;
    }

    /**
     * Leaves out the topics that match these regular expressions. If one is already mirrored, it
     * is stopped (failed over), and takes writes.
     */
    public StartMirrorTopicsOptions exclude(String... patterns) {
        return new StartMirrorTopicsOptions(List.of(patterns), mayDiscard);
    }

    /** Allows truncating records that only this cluster has, as a failback may need to. */
    public StartMirrorTopicsOptions discardLocalRecords() {
        return new StartMirrorTopicsOptions(exclude, true);
    }
}
