"""The planted bugs that ``make test-long`` tries, each with the test or seed that must notice it.

List a bug here if its suite notices it within about two seconds; ``python -m tests.mutations`` prints that.
"""

from __future__ import annotations

from typing import Final

SAMPLE: Final[dict[str, dict[str, str | int]]] = {
    "bare": {"one-host-applies-differently": 0},
    "backups-unit": {
        "commit-during-a-pause": "test_nothing_is_decided_or_forgotten_until_the_last_pause_ends",
        "backup-without-a-cut": ("test_an_older_command_cannot_read_a_transactions_slot_wherever_it_moves"),
        "expired-pause-confirmed": "test_nothing_is_decided_or_forgotten_until_the_last_pause_ends",
        "restore-ignores-decisions": "test_reservations_follow_their_decisions_and_no_pause_remains",
    },
    "rate-limit-unit": {
        "waiters-pass-for-free": "test_waiters_pass_in_order_and_nothing_overtakes_a_large_cost"
    },
    "batches-unit": {
        "batch-takes-effect-again": (
            "test_a_batch_that_comes_again_gets_the_stored_answers_and_takes_no_effect"
        ),
        "batch-acknowledges-its-own": (
            "test_a_batch_that_comes_again_gets_the_stored_answers_and_takes_no_effect"
        ),
        "batch-ignores-exceptions": "test_a_batch_acknowledges_up_to_its_floor_but_for_its_exceptions",
        "batch-waits": "test_a_command_of_a_batch_that_would_wait_fails_takes_its_number_and_leaves_nothing",
        "batch-s-rest-lost": "test_at_the_cap_the_rest_of_a_batch_is_refused_without_taking_numbers",
        "batch-at-an-old-epoch": "test_a_batch_of_another_epoch_is_refused_and_changes_nothing",
        "batch-over-a-gap": "test_resent_calls_share_no_record_across_a_gap",
        "run-cut-keeps-its-revision": (
            "test_the_rest_of_a_batch_that_was_acknowledged_in_part_gets_the_same_answers_again"
        ),
    },
    "boots-unit": {
        "answer-to-an-earlier-boot": "test_an_answer_to_a_former_boots_request_is_dropped",
        "queued-for-an-earlier-boot": "test_a_restarted_peer_gets_nothing_that_was_queued_for_its_old_boot",
    },
    "database-calm": {"copy-lacks-the-notes": 0},
    "database-deaths": {"copy-counts-from-its-beginning": 0},
    "dead-takers": {
        "unsent-only-in-memory": "test_each_element_is_delivered_once_or_left_after_any_changes",
        "retry-keeps-the-mark": "test_an_element_that_a_retry_has_fetched_never_returns",
        "mark-behind-a-retry": "test_no_mark_follows_a_retry_that_is_not_applied_yet",
        "inherited-takes-unmarked": "test_a_new_leader_marks_the_takes_that_nobody_repeats",
    },
    "waiting-takes": {"element-sent-to-a-waiter": 0, "unfetched-element-stays-aside": 0},
    "takeovers": {
        "takeover-unfenced": "test_programs_keep_all_grants_and_write_once_while_sessions_and_slots_move",
        "takeover-reuses-incarnations": "test_a_first_write_is_not_mistaken_for_the_previous_clients",
    },
    "dice": {"stamp-unchecked": 1},
    "hung-disk": {"hung-disk-keeps-leading": 0},
    "leases-unit": {
        "expiry-before-the-lease-ends": "test_a_new_leader_restarts_all_leases",
        "lease-counted-from-the-answer": "test_a_late_confirmation_does_not_revive_a_lost_lease",
        "lease-revived": "test_a_late_confirmation_does_not_revive_a_lost_lease",
        "lease-not-judged-by-ones-own-clock": (
            "test_a_lease_is_suspended_then_lost_by_the_clients_own_clock_before_the_group_ends_it"
        ),
        "expiring-lease-renewed": "test_an_expired_session_is_reported_once_and_marked_as_ending",
        "leases-not-counted-anew": "test_a_new_leader_restarts_all_leases",
    },
    "machines-unit": {
        "timers-by-ones-own-clock": "test_due_timers_fire_in_order_of_deadline_and_creation",
        "token-of-the-asking-command": (
            "test_waiters_are_granted_in_the_order_asked_by_the_command_that_released"
        ),
        "granted-twice-at-withdrawal": "test_a_lock_that_everybody_left_keeps_nothing_of_them",
        "grant-kept-at-withdrawal": "test_a_withdrawn_grant_passes_to_the_next_waiter_with_a_later_token",
        "session-end-wakes-nobody": "test_trying_neither_waits_nor_overtakes",
        "leader-outlives-its-session": "test_a_dead_leader_is_void_from_the_entry_that_ended_it",
        "entries-outlive-their-sessions": "test_a_sessions_entries_are_void_from_the_entry_that_ended_it",
        "element-not-put-back": "test_a_withdrawn_element_returns_to_its_index",
        "queue-over-its-bound": "test_a_full_queue_refuses_until_something_is_taken",
        "absence-not-looked-at": "test_conditions_compare_with_the_stored_entry",
        "addition-nobody-is-told-of": "test_every_method_works",
    },
    "members": {"learner-counted": 0},
    "members-unit": {
        "destroyed-before-known": (
            "test_replicas_that_left_are_needed_until_a_majority_knows_the_new_membership"
        )
    },
    "moves-applied": {
        "freeze-ignores-epochs": "test_old_knowledge_of_a_move_freezes_nothing",
        "left-epochs-forgotten": "test_an_activated_move_cannot_be_refused_and_activates_once",
        "refusal-forgotten": "test_a_refused_attempt_never_activates",
        "activation-of-what-is-there": "test_a_lock_and_its_waiters_move_with_their_slot",
        "moved-answers-lost": "test_a_lock_and_its_waiters_move_with_their_slot",
        "moved-timer-lost": "test_changes_after_the_copy_reach_the_target",
        "lease-confirmed-for-frozen-slots": (
            "test_keepalives_of_sessions_with_rows_in_slots_that_left_need_a_newer_map"
        ),
    },
    "lasting-watch": {"watch-stays-at-a-cut-off-node": 1},
    "moving": {"frozen-slots-served": 0},
    "nopaxos-bare": {"logged-before-sync": 0},
    "reads-unit": {
        "read-forgets-what-was-seen": "test_a_read_avoids_a_lagging_replica_and_never_returns_older_state",
        "causal-read-ignores-the-position": (
            "test_a_sequential_query_waits_for_the_revision_its_client_has_seen"
        ),
        "stale-read-without-a-proof": "test_a_states_age_counts_from_the_beginning_of_the_exchange",
        "age-from-the-proofs-arrival": "test_a_states_age_counts_from_the_beginning_of_the_exchange",
    },
    "releases": {"new-types-at-every-level": 0, "level-raised-too-early": 0},
    "scenes": {"renewal-by-a-stale-leader": "test_a_former_leader_confirms_no_lease_beyond_its_expiry"},
    "sessions-unit": {
        "duplicate-table-dropped": "test_a_retry_gets_the_stored_answer_and_takes_no_effect",
        "answers-evicted-at-the-cap": (
            "test_at_the_cap_commands_are_refused_without_taking_the_number_and_nothing_is_evicted"
        ),
        "repeated-registration-counts-again": (
            "test_an_equal_count_finds_the_session_a_higher_one_ends_it_a_lower_one_is_refused"
        ),
        "session-brought-back": "test_a_repeated_registration_does_not_bring_an_ended_session_back",
        "slot-epoch-unchecked-at-apply": (
            "test_the_slots_epoch_is_checked_when_applied_and_when_asked_lower_and_higher_alike"
        ),
        "waiters-matched-by-index-only": "test_a_request_whose_entry_was_replaced_is_answered_as_lost",
        "unknown-fate-told-as-refusal": "test_a_request_whose_entry_was_replaced_is_answered_as_lost",
        "epoch-not-checked": (
            "test_the_slots_epoch_is_checked_when_applied_and_when_asked_lower_and_higher_alike"
        ),
    },
    "snapshots-unit": {
        "session-rows-not-in-snapshots": (
            "test_a_replica_that_missed_entries_which_were_cut_catches_up_by_snapshot"
        ),
        "snapshot-lacks-a-row": "test_a_replica_that_missed_entries_which_were_cut_catches_up_by_snapshot",
        "snapshot-installed-without-sessions": (
            "test_a_replica_that_missed_entries_which_were_cut_catches_up_by_snapshot"
        ),
        "log-kept-beyond-a-snapshot": (
            "test_a_replica_that_missed_entries_which_were_cut_catches_up_by_snapshot"
        ),
        "log-cut-beyond-what-is-written": (
            "test_a_replica_that_missed_entries_which_were_cut_catches_up_by_snapshot"
        ),
    },
    "store-unit": {
        "range-written-last": "test_rows_that_are_set_after_a_range_deletion_stay",
        "stale-tail-left-behind": "test_rewritten_suffix_leaves_no_stale_tail",
        "failed-sync-tried-again": "test_failed_sync_is_reported_once_and_never_tried_again",
    },
    "tables-unit": {
        "kept-values-swept": "test_a_sweep_removes_its_rows_and_keeps_the_others",
        "swept-rows-read-again": "test_a_sweep_removes_its_rows_and_keeps_the_others",
    },
    "together": {"batch-answered-in-another-order": 0, "batch-s-answers-to-the-wrong-calls": 0},
    "transcripts": {
        "vote-before-sync": "test_transcript_plays_as_written",
        "vote-request-before-sync": "test_transcript_plays_as_written",
        "vote-not-persisted": "test_transcript_plays_as_written",
        "promises-before-sync": "test_transcript_plays_as_written",
        "leader-counts-itself-unsynced": "test_transcript_plays_as_written",
        "notice-of-an-older-term": "test_transcript_plays_as_written",
        "votes-for-shorter-logs": "test_transcript_plays_as_written",
        "prevote-takes-the-term": "test_transcript_plays_as_written",
        "precandidate-keeps-its-leader": "test_transcript_plays_as_written",
        "campaign-before-all-is-applied": "test_transcript_plays_as_written",
        "commit-by-counting-an-old-term": "test_transcript_plays_as_written",
        "readindex-context-reused": "test_transcript_plays_as_written",
        "readindex-before-own-commit": "test_transcript_plays_as_written",
        "readindex-without-a-quorum": "test_transcript_plays_as_written",
        "truncation-without-conflict": "test_transcript_plays_as_written",
        "follower-commits-all-it-is-told": "test_transcript_plays_as_written",
        "heartbeat-commit-not-capped": "test_transcript_plays_as_written",
        "back-off-by-one": "test_transcript_plays_as_written",
        "lost-window-not-found-out": "test_transcript_plays_as_written",
        "entries-never-arrive": "test_transcript_plays_as_written",
    },
    "watches-unit": {
        "events-come-again": (
            "test_an_answer_waits_for_events_and_a_lagging_stream_moves_to_the_node_that_answered"
        ),
        "watch-resumes-too-late": (
            "test_an_answer_waits_for_events_and_a_lagging_stream_moves_to_the_node_that_answered"
        ),
        "watch-resumed-off-by-one": "test_a_stream_without_credit_pauses_and_resumes_where_it_stopped",
        "event-lost-on-the-way": "test_filters_select_keys_and_let_events_without_a_key_pass",
        "marks-ahead-of-their-events": "test_a_watch_without_a_position_gets_only_later_events",
    },
}
"""By suite and bug: the name of a test, or the first seed to try."""
