//! JetStream as a target, on a real nats-server. Exactly the decided messages are freed, and no active consumer loses a
//! message.

mod actions;
mod api;
mod causes;
mod cluster;
mod deletion;
mod fixture;
mod listing;
mod operator;
mod permissions;
mod read_only;
mod readers;
mod returning_clients;
mod scenario;
mod shared_backlogs;
mod twins;
mod unanswered;
mod undo;

macro_rules! together {
    ($(#[$doc:meta])* $name:ident: $($part:path),* $(,)?) => {
        $(#[$doc])*
        #[tokio::test(flavor = "multi_thread", worker_threads = 16)]
        #[ignore = "needs nats-server"]
        async fn $name() {
            fixture::together(vec![$((stringify!($part), Box::pin($part()))),*]).await;
        }
    };
}

together!(
    actions_and_undo:
    api::documented_example_frees_all_but_the_protected_stream,
    api::dropped_apply_ends_cleanly_and_a_move_can_be_undone,
    actions::every_kind_of_stale_consumer_is_released,
    actions::active_consumer_keeps_its_backlog,
    actions::reset_never_passes_the_end_of_the_stream,
    actions::exempt_consumers_are_kept_with_the_right_reason,
    actions::system_consumers_and_streams_are_never_stale,
    actions::only_one_of_two_concurrent_actions_runs,
    actions::old_messages_are_purged_up_to_the_slowest_consumer,
    undo::undo_restores_the_remaining_backlog,
    undo::undo_restores_the_position_with_deliver_policy_new,
    undo::undo_skips_an_advanced_or_recreated_consumer,
);

together!(
    returning_clients_and_permissions:
    returning_clients::new_pull_request_is_detected,
    returning_clients::brief_fetch_is_detected,
    returning_clients::late_acknowledgement_is_detected,
    returning_clients::new_push_subscriber_is_detected,
    returning_clients::consumer_changed_since_the_decision_is_skipped,
    returning_clients::pause_by_a_user_is_preserved,
    returning_clients::pause_of_an_interrupted_action_expires,
    permissions::missing_permission_is_named_and_changes_nothing,
    permissions::account_without_jetstream_is_reported,
    permissions::request_on_a_lost_connection_is_not_resent,
    unanswered::executed_request_is_measured_and_the_consumer_resumed,
    unanswered::lost_request_fails_and_leaves_the_consumer_paused,
);

together!(
    inventory_and_command_line:
    listing::restart_loses_only_the_last_activity_time,
    listing::only_consumer_activity_changes_the_progress,
    listing::accounts_are_kept_apart_by_name,
    scenario::stale_consumer_is_marked_moved_and_restored,
    scenario::apply_skips_items_that_changed_since_the_plan,
    scenario::internal_streams_are_never_changed,
);
