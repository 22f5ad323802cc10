//! Every command that a problem advises must work. Each case causes a problem, runs the command
//! that is printed for it, and sees the problem go. `coverage` fails if a code has no case.

mod advice;
mod coverage;
mod creation;
pub mod desk;
mod findings;
mod names;
mod permissions;
mod removal;

use self::desk::Setup::{FewRetries, Plain, Secured, ThreeNodes};

/// Makes a test of each row. A row has the code with underscores, the clusters, and the function
/// that causes the problem. If that function does not follow any advice itself, the problem must
/// be a finding of `standby status`, and the commands below that finding are pasted.
macro_rules! cases {
    ($($code:ident: $setup:expr, $cause:expr;)*) => {
        const CASES: &[&str] = &[$(stringify!($code)),*];

        mod printed_command_cures {
            use super::*;

            $(
                #[test]
                #[ignore = "long: two clusters for each code"]
                fn $code() {
                    desk::run_case(stringify!($code), $setup, $cause);
                }
            )*
        }
    };
}

cases! {
    partitions_failed: FewRetries, findings::exhaust_retries;
    topics_paused: Plain, findings::pause_topic;
    excluded_topics_paused: Plain, findings::pause_and_exclude_topic;
    partly_stopped: Plain, findings::stop_one_topic;
    stopped_topics_written: Plain, findings::write_to_stopped_topic;
    topic_names_taken: Plain, findings::create_topic_on_both_clusters;
    topic_names_reserved: Plain, findings::ask_for_new_topic;
    topics_left_out: Plain, findings::leave_topic_out;
    settings_stricter: Plain, findings::lower_batch_limit;
    quotas_differ: Plain, findings::leave_quota_out;
    users_missing: Secured, findings::add_user;
    allow_acls_missing: Secured, findings::leave_acls_out;
    deny_acls_missing: Secured, findings::leave_acls_out;
    transaction_coordinators_offline: ThreeNodes, findings::lose_coordinator;
    transaction_coordinators_below_min_isr: ThreeNodes, findings::lose_follower_of_coordinator;
    topics_deleted: Plain, findings::delete_one_topic;
    topics_recreated: Plain, findings::recreate_one_topic;
    source_lost_topics: Plain, findings::delete_all_topics;
    source_lost_tail: Plain, findings::lose_tail;
    restore_unfinished: Plain, findings::interrupt_restore;
    direct_writes: Plain, findings::write_to_kafka_directly;
    direct_consumers: Plain, findings::join_group_on_kafka;

    reading_denied: Secured, permissions::revoke_reading;
    topics_denied: Secured, permissions::hide_settings_of_new_topic;
    groups_denied: Secured, permissions::revoke_groups;
    groups_hidden: Secured, permissions::hide_groups;
    share_group_settings_denied: Secured, permissions::hide_settings_of_share_group;
    acls_not_copied: Secured, permissions::hide_acls_of_new_topic;
    cluster_denied: Secured, permissions::revoke_cluster;
    cluster_settings_denied: Secured, permissions::revoke_cluster;
    transactions_hidden: Secured, permissions::hide_transactions;
    writing_denied: Secured, permissions::forward_with_read_only_login;
    commits_denied: Secured, permissions::forward_with_read_only_login;
    creating_denied: Secured, permissions::forward_with_read_only_login;
    adding_partitions_denied: Secured, permissions::forward_with_read_only_login;
    deleting_records_denied: Secured, permissions::forward_with_read_only_login;
    transactions_denied: Secured, permissions::forward_with_read_only_login;
    missing_permission: Secured, permissions::fail_back_with_read_only_login;
    permissions_missing: Secured, creation::create_without_any_permission;

    gave_up: FewRetries, advice::start_after_last_retry;
    diverged: Plain, advice::discard_lost_tail;
    topic_recreated: Plain, advice::stop_recreated_topic;
    start_would_remove_records: Plain, advice::stop_topic_with_own_records;
    uncopied_records: Plain, advice::fail_back_topic_with_own_records;
    restore_after_failover: Plain, advice::fail_back_instead_of_restoring;
    copies_other_cluster: Plain, advice::fill_rebuilt_kafka;
    no_running_topic: Plain, advice::resume_before_failback;
    transaction_version_too_low: Plain, advice::upgrade_transactions;
    port_still_leads_to_source: Plain, advice::redirect_clients_both_ways;
    port_still_leads_to_destination: Plain, advice::redirect_clients_both_ways;
    skipped_while_paused: Plain, advice::resume_before_deployment;
    exclusion_would_stop: Plain, advice::exclude_by_hand;
    exclusion_leaves_nothing: Plain, advice::remove_instead_of_excluding;
}

/// The codes whose commands other tests run: the code, the file below `tests`, and the test.
const TESTED_ELSEWHERE: &[(&str, &str, &str)] = &[
    (
        "commit-in-flight",
        "sim/standby/failback/restores.rs",
        "restore_is_refused_and_not_offered_while_a_forwarded_commit_cannot_end",
    ),
    (
        "copy-outdated",
        "it/mirroring/compacted.rs",
        "outdated_copy_with_records_that_the_source_lost_is_not_emptied",
    ),
    ("commits-refused", "sim/lifecycle/regressions.txt", "a group moves by its command, and back"),
    (
        "groups-clash",
        "sim/lifecycle/regressions.txt",
        "a move in either direction settles a clash",
    ),
    ("has-group-progress", "sim/lifecycle/regressions.txt", "a start asks before it rewinds"),
    (
        "key-repair-needs-upgrade",
        "interop/server/test_upgrade_from_release.py",
        "test_missed_tombstone_is_repaired_once_the_level_is_raised",
    ),
    (
        "keys-lost-at-source",
        "interop/mirroring/test_missed_tombstones.py",
        "test_copy_is_kept_if_the_source_has_lost_records",
    ),
    (
        "no-offset-to-repeat-from",
        "sim/standby/backfill/repetitions.rs",
        "transaction_is_not_left_out_while_kafka_has_no_offset_from_which_to_repeat_it",
    ),
    (
        "source-below-min-isr",
        "interop/mirroring/test_cutover.py",
        "test_drain_fails_at_once_below_the_minimum_isr",
    ),
    (
        "upgrade-unfinished",
        "interop/server/test_upgrade_from_release.py",
        "test_mirrors_keep_copying_through_an_upgrade_and_its_rollback",
    ),
    // Only a race causes this failure. It leaves the state in which that case runs its command.
    ("port-not-turned", "sim/standby/remedies/advice.rs", "redirect_clients_both_ways"),
];
