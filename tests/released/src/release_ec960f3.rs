//! Names every public item and method of release ec960f3. This module stops compiling if one of them is removed.
//!
//! The lists come from that release's rustdoc output. Do not edit them to make the build pass: add the old name to the
//! `compat` module of the crate instead.

/// Refers to the methods and constants of a type. Generic methods cannot be named without their arguments.
macro_rules! members {
    ($owner:ty: $($member:ident),+) => {
        $(let _ = &<$owner>::$member;)+
    };
}

mod of_trimtab {
    mod trimtab_activity_items {
        use ::trimtab::activity::{Activity, Cleared, Room, ShardWatch, Watch};
    }
    mod trimtab_apply_items {
        use ::trimtab::apply::carry_out;
    }
    mod trimtab_cli_items {
        use ::trimtab::cli::{Args, Command, Exit, command, main};
    }
    mod trimtab_clock_items {
        use ::trimtab::clock::{Clock, ago, timestamp};
    }
    mod trimtab_config_items {
        use ::trimtab::config::{
            BookkeeperConfig, Caps, Config, ConfigError, ConsoleConfig, FollowConfig, HedwigConfig, HttpConfig,
            JetStreamAccount, JetStreamConfig, KeysConfig, Limits, NatsConfig, NotifyConfig, ProtectText, PulsarConfig,
            RuleText, RunMode, System, TelemetryConfig, ZkAccess, parse_bytes, secret, show_bytes,
        };
    }
    mod trimtab_console_items {
        use ::trimtab::console::{Access, Console, ConsoleParts, Grade, Hands, new_token, openapi, routes};
    }
    mod trimtab_follow_items {
        use ::trimtab::follow::{FollowState, Follower, FollowerParts};
    }
    mod trimtab_http_items {
        use ::trimtab::http::{Check, Served, judge, listen, routes, serve};
    }
    mod trimtab_journal_items {
        use ::trimtab::journal::{
            Chain, Disk, Entry, Journal, JournalError, Place, Record, RecordKind, Tail, read, read_at, verify,
        };
    }
    mod trimtab_metrics_items {
        use ::trimtab::metrics::{
            ALL, BEYOND, BUILD, CHECK, Counts, DEAD, DECISIONS, Declared, EVENTS, FOLLOW_CATCH_UPS, FOLLOW_CHANGES,
            FOLLOW_DUE, FOLLOW_LAG, FOLLOW_REQUESTS, FOLLOW_WATCHING, FREED, FollowMetrics, HANDLE, Kind, LEDGERS,
            Label, Level, Metrics, OPERATIONS, OUTCOMES, QUEUE, RECORD_FAILURES, RECOVERY_DONE, RECOVERY_PARTITIONS,
            RECOVERY_PARTITIONS_DONE, RECOVERY_RATE, RECOVERY_READ, RECOVERY_REFUSED, RECOVERY_REMAINING,
            RECOVERY_RUNS, RECOVERY_SEGMENTS, RECOVERY_SEGMENTS_DONE, RECOVERY_SIZE, RECOVERY_VERIFIED,
            RecoveryMetrics, SCAN_ACTS, SCAN_CANDIDATES, SCAN_COMPLETE, SCAN_INTERVAL, SCAN_PROPOSED, SCAN_SEEN,
            SCAN_STOPPED, SCAN_TOPICS, SCAN_UNKNOWN, SCANS, SKIPPED, Times, Values, table,
        };
    }
    mod trimtab_micro_items {
        use ::trimtab::micro::{Status, serve, subject};
    }
    mod trimtab_notify_items {
        use ::trimtab::notify::Notify;
    }
    mod trimtab_once_items {
        use ::trimtab::once::{Judgement, Once, Ran};
    }
    mod trimtab_openmetrics_items {
        use ::trimtab::openmetrics::{CONTENT_TYPE, begin, page, wanted};
    }
    mod trimtab_plan_items {
        use ::trimtab::plan::{Planned, Planner, Planning, Spool, stopped};
    }
    mod trimtab_recovery_items {
        use ::trimtab::recovery::{
            LogDirLane, OverBus, OverOptions, Place, RecoveryProgress, Run, Segments, SideError, Stand, Teller, build,
            open, outcomes, this_host,
        };
    }
    mod trimtab_retry_items {
        use ::trimtab::retry::Delays;
    }
    mod trimtab_scans_items {
        use ::trimtab::scans::{
            Budget, Gate, Leader, Merged, Part, Progress, Revisit, SHARDS_PAGE, Scans, Tally, Whole, over_caps, shrunk,
            skewed,
        };
    }
    mod trimtab_share_items {
        use ::trimtab::share::{Limited, Paced, Share, Sharing};
    }
    mod trimtab_sign_items {
        use ::trimtab::sign::{Desk, SignError, Signer, Trusted};
    }
    mod trimtab_telemetry_items {
        use ::trimtab::telemetry::{Telemetry, TelemetryError, follow, link, start, trace_id, trace_of};
    }
    mod trimtab_triggers_items {
        use ::trimtab::triggers::{REQUEST_SUBJECT, Triggers, answer_requests, scopes_of};
    }
    mod trimtab_wishes_items {
        use ::trimtab::wishes::Wishes;
    }
    mod trimtab_worker_items {
        use ::trimtab::worker::{Failure, LoopOptions, Out, Worker, run, short};
    }
    mod trimtab_workers_items {
        use ::trimtab::workers::{
            Audit, Decider, Executor, ExecutorParts, RecoveryParts, RecoveryWorker, Scanner, ScannerParts, source,
        };
    }
    const _: fn() = || {
        members!(trimtab::activity::Activity: new, protections, protect, unprotect, protects, recall, is_ours, note_own, note_alive, mark, marks, pages, begin);
        members!(trimtab::activity::Watch: wish, shard);
        members!(trimtab::activity::ShardWatch: under, see, behind_ms, marking, finish);
        members!(trimtab::clock::Clock: system, fixed, now_ms, now);
        members!(trimtab::config::Config: load, check, policy, follow_every, target, cluster, state_dir);
        members!(trimtab::config::System: of_subject);
        members!(trimtab::config::HedwigConfig: zk);
        members!(trimtab::config::PulsarConfig: zk);
        members!(trimtab::config::HttpConfig: token);
        members!(trimtab::config::ConsoleConfig: asks_who);
        members!(trimtab::console::Access: check, new);
        members!(trimtab::console::Grade: name, of_name);
        members!(trimtab::console::Console: hear, is_deaf, start);
        members!(trimtab::follow::Follower: new, state, run);
        members!(trimtab::follow::FollowState: check);
        members!(trimtab::journal::Journal: open, write, pending, path);
        members!(trimtab::journal::Tail: new);
        members!(trimtab::metrics::Kind: name);
        members!(trimtab::metrics::Declared: exposed, counts, level, times);
        members!(trimtab::metrics::Counts: add);
        members!(trimtab::metrics::Level: set);
        members!(trimtab::metrics::Times: note);
        members!(trimtab::metrics::Metrics: new, begins, scans_every, saw_everything, outcome);
        members!(trimtab::metrics::FollowMetrics: new);
        members!(trimtab::metrics::RecoveryMetrics: new, verified, refused, ended, progress);
        members!(trimtab::notify::Notify: new, send);
        members!(trimtab::once::Once: run, ended);
        members!(trimtab::once::Ran: judgement);
        members!(trimtab::plan::Planning: run);
        members!(trimtab::plan::Planner: plan, head);
        members!(trimtab::plan::Spool: new, push, count, lines, write);
        members!(trimtab::recovery::Place: read);
        members!(trimtab::recovery::Teller: start, progress, end);
        members!(trimtab::recovery::Segments: new, elsewhere, trace_of, listen);
        members!(trimtab::recovery::LogDirLane: of, clean);
        members!(trimtab::retry::Delays: after);
        members!(trimtab::scans::Progress: begun, finished, is_done, missing, acts_but, admit, merge, led, lost);
        members!(trimtab::scans::Gate: closed);
        members!(trimtab::scans::Tally: outcomes);
        members!(trimtab::scans::Scans: new, leader, lead, abandon, leads, progress, begin, shards, finish, forget, last_topics, whole, set_whole, follow, forget_gate, gate, gates, approve, stop, budget, stopped, confirm, reserve, give_back, count, tally, revisit, due, visited);
        members!(trimtab::share::Share: new, may_start, speak, keep, leave);
        members!(trimtab::sign::Signer: ephemeral, from_file, from_seed, public_key, seed, sign);
        members!(trimtab::sign::Desk: sign);
        members!(trimtab::sign::Trusted: check);
        members!(trimtab::telemetry::Telemetry: page, registry);
        members!(trimtab::triggers::Triggers: new, scan, revisits, timer);
        members!(trimtab::wishes::Wishes: new, note);
        members!(trimtab::worker::Out: new, emit, emit_all);
        members!(trimtab::workers::Audit: new);
        members!(trimtab::workers::Decider: new);
        members!(trimtab::workers::Executor: new, close_open_intents, carry_out);
        members!(trimtab::workers::RecoveryWorker: new);
        members!(trimtab::workers::Scanner: new);
    };
}

mod of_trimtab_events {
    mod trimtab_events_items {
        use ::trimtab_events::{
            Aged, Announced, Body, CHANGE_EVENTS_OPEN, Candidate, Ceiling, Comparison, Consume, Cursor, CursorDetail,
            CursorKind, Data, Decision, DeleteOrphan, DeliverPolicy, Event, Evidence, Expire, FileSeen, Guard,
            GuardKind, HedwigHub, HedwigPointer, HedwigRange, HedwigTopic, History, Holder, Invalid, JetStreamConsumer,
            JetStreamRest, JetStreamStream, Kept, LastLedger, LedgerCandidate, LedgerContent, LedgerInfo, LedgerOwner,
            LedgerPage, LedgerReference, LedgerStage, Level, Loaded, Log, MAX_EVENT_BYTES, MAX_PAGE, Mark, Marks,
            Missing, NOT_READ, NamespaceState, Notice, Offload, OrphanCandidate, OrphanPage, Outcome, OwnedKind,
            PLAN_FORMAT, Page, Partition, Plan, PlanItem, PlanTotals, Policies, Position, Proposed, Protection, Reason,
            RecoveryCut, RecoveryOutcome, RecoveryReport, RecoverySegment, RecoveryState, RecoveryWork, ReferenceKind,
            Retention, SHARDS, ScanRef, ScanReport, ScanRequest, ScanShard, Scope, Seen, SegmentFound, Setting,
            SideFile, Sighting, Stale, Status, Stood, StreamOwner, StreamRetention, Subscriber, SubscriberCandidate,
            SubscriberClass, SubscriberPage, SurveyReport, TargetClock, Told, TopicClass, TopicState, Trace, Trigger,
            Unread, Verdict, decision_id, event_id, key_of, lane_of, ledger_of_subject, ledger_subject, shard_of,
            split_subscriber, subscriber_subject,
        };
    }
    mod trimtab_events_schema_items {
        use ::trimtab_events::schema::all;
    }
    const _: fn() = || {
        members!(trimtab_events::Candidate: subject, topic, kind);
        members!(trimtab_events::Data: get);
        members!(trimtab_events::Verdict: ALL, acts, on_subscriber, name);
        members!(trimtab_events::Body: KINDS);
        members!(trimtab_events::Event: body, shard, trace, signed_bytes, to_bytes, write, from_bytes);
        members!(trimtab_events::DeliverPolicy: movable);
        members!(trimtab_events::JetStreamConsumer: holds, needs);
        members!(trimtab_events::CursorKind: expires);
        members!(trimtab_events::LedgerCandidate: about_bytes);
        members!(trimtab_events::Position: of_sequence);
        members!(trimtab_events::Announced: name);
        members!(trimtab_events::OrphanCandidate: owner, about_bytes);
        members!(trimtab_events::ReferenceKind: ALL, name);
        members!(trimtab_events::Status: name);
        members!(trimtab_events::TopicState: of_topic, of_orphan, of_gone, of_subscriber);
        members!(trimtab_events::RecoverySegment: id_of);
        members!(trimtab_events::RecoveryState: name);
        members!(trimtab_events::RecoveryWork: name);
        members!(trimtab_events::Proposed: and);
        members!(trimtab_events::ScanReport: begun);
        members!(trimtab_events::Scope: MOST_TOPICS, is_all, whole_namespaces);
        members!(trimtab_events::Trigger: follows);
        members!(trimtab_events::SubscriberCandidate: whole, position, alone, about_bytes);
        members!(trimtab_events::Comparison: keep);
        members!(trimtab_events::Kept: add);
    };
}

mod of_trimtab_policy {
    mod trimtab_policy_items {
        use ::trimtab_policy::{
            Action, AgeRule, Context, GRACE_S, Needs, OrphanRules, Policy, PolicyConfig, PolicyError, Protect, Rule,
            SIGHTINGS, Trust, Violation, abridge, act_on_any, check, check_any, check_orphan, check_subscriber, decide,
            decide_any, decide_orphan, decide_subscribers, due, holds, narrow, needs, reinstate, reinstate_orphan,
        };
    }
    mod trimtab_policy_rules_cursors_items {
        use ::trimtab_policy::rules::cursors::{Slowest, old_enough, slowest};
    }
    mod trimtab_policy_rules_exclude_items {
        use ::trimtab_policy::rules::exclude::{Ruled, UNKNOWN, expires_unseen, readable, unknown_entries, unread};
    }
    mod trimtab_policy_rules_retention_items {
        use ::trimtab_policy::rules::retention::{AfterLoad, Ledger, freed, offloaded_copies, past_time};
    }
    const _: fn() = || {
        members!(trimtab_policy::rules::retention::AfterLoad: of, bytes, bytes_of);
        members!(trimtab_policy::Policy: hash, rule_for, rule_for_subscriber, ages_out, judges_subscribers, judges_any_subscriber, orphans);
    };
}

mod of_trimtab_bus {
    mod trimtab_bus_items {
        use ::trimtab_bus::{
            Bus, BusError, BusOptions, Connection, Credentials, DeadLetter, Definition, Delivery, Document, Expect,
            Glance, InProcess, JetStream, KvStore, Lease, MAX_VALUE_BYTES, Malformed, MemoryStore, NatsOptions, Place,
            Published, Result, Results, Role, Settle, SqliteStore, Store, Tls, wall_clock_ms,
        };
    }
    mod trimtab_bus_conformance_items {
        use ::trimtab_bus::conformance::{
            BUS_CHECKS, BusCheck, BusRig, BusUnderTest, STORE_CHECKS, StoreCheck, StoreRig, bus, event, quick, store,
        };
    }
    const _: fn() = || {
        members!(trimtab_bus::InProcess: new, publish_bytes);
        members!(trimtab_bus::Connection: open, refusal);
        members!(trimtab_bus::JetStream: connect, setup, definitions, verify, verify_role, janitor_pass, glance, results, flush, client, store);
        members!(trimtab_bus::KvStore: connect, setup);
        members!(trimtab_bus::MemoryStore: lose_lease);
        members!(trimtab_bus::Role: ALL, LANED, name, of);
    };
}

mod of_trimtab_targets {
    mod trimtab_targets_items {
        use ::trimtab_targets::{
            Act, Calls, CallsTo, Change, Changes, Class, Connection, Effect, Finding, Grade, Inventory, Item, Mode,
            Pace, PaceError, Permit, Reads, ReadsOf, Record, Shard, Skipped, Slot, Stat, TargetError, Tls, Undecodable,
            Undo, Zk, ZkOptions, clock,
        };
    }
    mod trimtab_targets_bookkeeper_items {
        use ::trimtab_targets::bookkeeper::{
            ALL_LEDGERS, LedgerAct, LedgerInventory, LedgerMetadata, LedgerOptions, LedgerSnapshot, LedgerState, Named,
            Others, Owned, Surveyed, Tree, Valued, full_metadata, hedwig_ranges, ledger_metadata, log_allocation,
            log_segment, look, owned, schema_locator, survey, survey_snapshot, write,
        };
    }
    mod trimtab_targets_hedwig_items {
        use ::trimtab_targets::hedwig::{
            ActOptions, AttachError, Attached, Collection, Ending, First, HedwigAct, HedwigInventory, HedwigSnapshot,
            HubAddress, HubOptions, Hubs, Ledgers, Move, Outcome, Owner, Release, Settings, Topic, TopicSubscriber,
            Trust, Visit, collection,
        };
    }
    mod trimtab_targets_hedwig_client_items {
        use ::trimtab_targets::hedwig::client::{AttachError, Attached, Ending, First, HubOptions, Hubs};
    }
    mod trimtab_targets_hedwig_proto_items {
        use ::trimtab_targets::hedwig::proto::{
            ConsumeRequest, LedgerRange, LedgerRanges, Map, MapEntry, MessageHeader, MessageSeqId, PubSubMessage,
            PubSubRequest, PubSubResponse, PublishRequest, PublishResponse, RegionSpecificSeqId, ResponseBody,
            SubscribeRequest, SubscribeResponse, SubscriberRequest, SubscriptionData, SubscriptionEvent,
            SubscriptionPreferences, SubscriptionState,
        };
    }
    mod trimtab_targets_hedwig_wire_items {
        use ::trimtab_targets::hedwig::wire::{
            About, Event, Garbled, Incoming, MAX_FRAME, Status, VERSION, incoming, put_frame, take_frame,
        };
    }
    mod trimtab_targets_hedwig_wire_op_items {
        use ::trimtab_targets::hedwig::wire::op::{CLOSE_SUBSCRIPTION, CONSUME, PUBLISH, SUBSCRIBE, UNSUBSCRIBE};
    }
    mod trimtab_targets_hedwig_wire_attach_items {
        use ::trimtab_targets::hedwig::wire::attach::{ATTACH, CREATE, CREATE_OR_ATTACH};
    }
    mod trimtab_targets_hedwig_znodes_items {
        use ::trimtab_targets::hedwig::znodes::{
            HubAddress, HubInfo, Layout, LedgerRange, MAX_ID, MessageId, Subscription, ZK_MANAGER, hub_info, hub_load,
            layout, ledger_ranges, subscription,
        };
    }
    mod trimtab_targets_jetstream_items {
        use ::trimtab_targets::jetstream::{
            Account, AgesOut, Dial, JetStreamAct, JetStreamInventory, Moment, Refusal, StreamName, Times, Watch, Wire,
            check_scope, stream_of_answers,
        };
    }
    mod trimtab_targets_pulsar_items {
        use ::trimtab_targets::pulsar::{
            ActOptions, Admin, AdminOptions, AskBrokers, Backlog, Binary, BinaryOptions, ConnectedConsumer, CursorInfo,
            CursorNode, Hole, ManagedLedger, Place, PulsarAct, PulsarInventory, Row, Settings, SubscriptionStats,
            ToldCursor, TopicLevel, TopicName, TopicPolicies, check_scope, cursor_info, cursor_references, ledger_id,
            ledger_metadata, ledger_path, managed_ledger_info, topic_policies_file, topic_references,
        };
    }
    mod trimtab_targets_pulsar_snapshot_items {
        use ::trimtab_targets::pulsar::snapshot::{Snapshot, write};
    }
    mod trimtab_targets_pulsar_subscriptions_items {
        use ::trimtab_targets::pulsar::subscriptions::{
            Acted, CREATED_BY, Consume, Delete, Online, Outcome, Restore, Skip, Standing, Step, Steps, Subscriber,
            SubscriptionOptions, Subscriptions, Trim, Unwatched,
        };
    }
    mod trimtab_targets_pulsar_wire_items {
        use ::trimtab_targets::pulsar::wire::{
            AckType, Attach, Attachment, BaseCommand, BrokerAddress, CommandAck, CommandAckResponse,
            CommandCloseConsumer, CommandConnect, CommandConnected, CommandError, CommandGetLastMessageId,
            CommandGetLastMessageIdResponse, CommandLookupTopic, CommandLookupTopicResponse, CommandPing, CommandPong,
            CommandSeek, CommandSubscribe, CommandSuccess, CommandTopicMigrated, CommandType, CommandUnsubscribe,
            Connection, ConnectionOptions, Disturbance, Frame, FrameError, KeyValue, LastMessage, MAX_FRAME,
            MessageIdData, Owner, Refusal, ServerError, SubType, TlsOptions, WireError, encode,
        };
    }
    mod trimtab_targets_snapshot_items {
        use ::trimtab_targets::snapshot::{Header, SnapshotTotals};
    }
    const _: fn() = || {
        members!(trimtab_targets::bookkeeper::LedgerAct: new);
        members!(trimtab_targets::bookkeeper::LedgerInventory: new);
        members!(trimtab_targets::bookkeeper::LedgerSnapshot: open, header);
        members!(trimtab_targets::bookkeeper::Surveyed: candidates);
        members!(trimtab_targets::hedwig::client::AttachError: class);
        members!(trimtab_targets::hedwig::client::Hubs: new, options, attach_at_owner, attach);
        members!(trimtab_targets::hedwig::client::Attached: hub, filter, held, first, consume_and_close, detach);
        members!(trimtab_targets::hedwig::proto::MessageSeqId: local);
        members!(trimtab_targets::hedwig::proto::RegionSpecificSeqId: region, seq_id);
        members!(trimtab_targets::hedwig::proto::MapEntry: key, value);
        members!(trimtab_targets::hedwig::proto::LedgerRange: ledger_id, end_seq_id_included, start_seq_id_included);
        members!(trimtab_targets::hedwig::proto::SubscriptionState: message_bound);
        members!(trimtab_targets::hedwig::proto::SubscriptionPreferences: message_bound, message_filter, message_window_size);
        members!(trimtab_targets::hedwig::proto::PubSubMessage: body, src_region);
        members!(trimtab_targets::hedwig::proto::MessageHeader: message_type);
        members!(trimtab_targets::hedwig::proto::PubSubRequest: protocol_version, r#type, txn_id, should_claim, topic);
        members!(trimtab_targets::hedwig::proto::SubscribeRequest: subscriber_id, create_or_attach, synchronous, message_bound, force_attach);
        members!(trimtab_targets::hedwig::proto::ConsumeRequest: subscriber_id, msg_id);
        members!(trimtab_targets::hedwig::proto::SubscriberRequest: subscriber_id);
        members!(trimtab_targets::hedwig::proto::PubSubResponse: protocol_version, status_code, txn_id, status_msg, topic, subscriber_id);
        members!(trimtab_targets::hedwig::proto::SubscriptionEvent: event);
        members!(trimtab_targets::hedwig::wire::About: attach, consume, close_subscription);
        members!(trimtab_targets::hedwig::wire::Status: SUCCESS, MALFORMED_REQUEST, NO_SUCH_TOPIC, CLIENT_ALREADY_SUBSCRIBED, CLIENT_NOT_SUBSCRIBED, TOPIC_BUSY, NOT_RESPONSIBLE_FOR_TOPIC, SERVICE_DOWN, INVALID_MESSAGE_FILTER, name);
        members!(trimtab_targets::hedwig::znodes::MessageId: decode, local, raw);
        members!(trimtab_targets::hedwig::znodes::HubAddress: plain);
        members!(trimtab_targets::hedwig::HedwigAct: new, limits, carry_out);
        members!(trimtab_targets::hedwig::Outcome: unsent);
        members!(trimtab_targets::hedwig::HedwigInventory: new, settings, release, look);
        members!(trimtab_targets::hedwig::HedwigSnapshot: open, header);
        members!(trimtab_targets::hedwig::Ledgers: closed_up_to);
        members!(trimtab_targets::hedwig::Settings: subject, topic_of);
        members!(trimtab_targets::jetstream::Account: open, name);
        members!(trimtab_targets::jetstream::JetStreamAct: new, watched);
        members!(trimtab_targets::jetstream::JetStreamInventory: new, with_ages);
        members!(trimtab_targets::jetstream::StreamName: subject, plain, of_subject, of_plain);
        members!(trimtab_targets::pulsar::snapshot::Snapshot: open, header);
        members!(trimtab_targets::pulsar::subscriptions::Subscriptions: new, consume, delete, restore);
        members!(trimtab_targets::pulsar::wire::BrokerAddress: parse);
        members!(trimtab_targets::pulsar::wire::Attachment: disturbed, last_message, acknowledge, acknowledge_each, seek, unsubscribe, detach);
        members!(trimtab_targets::pulsar::wire::Connection: open, set_timeout, server, look_up, attach);
        members!(trimtab_targets::pulsar::wire::Refusal: error);
        members!(trimtab_targets::pulsar::wire::Frame: take);
        members!(trimtab_targets::pulsar::wire::TlsOptions: client);
        members!(trimtab_targets::pulsar::wire::MessageIdData: partition, batch_index);
        members!(trimtab_targets::pulsar::wire::CommandConnect: auth_data, protocol_version, auth_method_name, proxy_to_broker_url);
        members!(trimtab_targets::pulsar::wire::CommandConnected: protocol_version, max_message_size, feature_flags);
        members!(trimtab_targets::pulsar::wire::SubType: is_valid, from_i32);
        members!(trimtab_targets::pulsar::wire::CommandSubscribe: sub_type, set_sub_type, consumer_name, durable, initial_position, force_topic_creation);
        members!(trimtab_targets::pulsar::wire::CommandLookupTopic: authoritative);
        members!(trimtab_targets::pulsar::wire::CommandLookupTopicResponse: broker_service_url, broker_service_url_tls, response, authoritative, error, message, proxy_through_service_url);
        members!(trimtab_targets::pulsar::wire::AckType: is_valid, from_i32);
        members!(trimtab_targets::pulsar::wire::CommandAck: ack_type, set_ack_type, request_id);
        members!(trimtab_targets::pulsar::wire::CommandAckResponse: error, message, request_id);
        members!(trimtab_targets::pulsar::wire::CommandType: is_valid, from_i32);
        members!(trimtab_targets::pulsar::wire::BaseCommand: command_type);
        members!(trimtab_targets::pulsar::wire::ServerError: is_valid, from_i32);
        members!(trimtab_targets::pulsar::PulsarAct: new);
        members!(trimtab_targets::pulsar::Admin: new, calls, allow, standing, topic_policies);
        members!(trimtab_targets::pulsar::SubscriptionStats: replicated);
        members!(trimtab_targets::pulsar::Binary: new, allow, owner);
        members!(trimtab_targets::pulsar::Row: new, place, after, before, backlog);
        members!(trimtab_targets::pulsar::PulsarInventory: new, zk, list, cursor);
        members!(trimtab_targets::pulsar::CursorInfo: lower_bound, replicated);
        members!(trimtab_targets::pulsar::TopicName: of_managed_ledger, of_subject, subject, base, base_subject, path, partitioned_path, admin_path, plain, bundle_hash);
        members!(trimtab_targets::TargetError: class);
        members!(trimtab_targets::Calls: new, to, per_second, at_once, lend, made, awaited, under_way);
        members!(trimtab_targets::CallsTo: slot);
        members!(trimtab_targets::Pace: new, lend, one, made, awaited, per_second);
        members!(trimtab_targets::Permit: for_mode);
        members!(trimtab_targets::Reads: ALL);
        members!(trimtab_targets::Undo: impossible);
        members!(trimtab_targets::Connection: parse);
        members!(trimtab_targets::Zk: connect, window, pace, servers);
    };
}

mod of_trimtab_recovery {
    mod trimtab_recovery_items {
        use ::trimtab_recovery::{
            BatchHeader, Control, Corruption, CutPolicy, CutReport, DirProgress, DirReport, DirState, EarlyReason,
            Error, FileIdentity, FileSpool, FoldInput, FolderKind, Here, Image, LogDir, Options, Outcome,
            PartitionChange, PartitionFolder, PartitionPlan, PartitionReport, PartitionState, PreparedReplay,
            Properties, RemovedReport, Replayed, Result, RunReport, ScanEnd, SegmentJob, SegmentReport, Settings,
            Spool, Stop, TopicSettings, Verified, Verifier, fold_partition, log_dir_id, recover, recover_with,
            verify_segment,
        };
    }
    const _: fn() = || {
        members!(trimtab_recovery::BatchHeader: parse, last_offset, last_sequence, has_producer, is_transactional, is_control, is_compressed);
        members!(trimtab_recovery::Properties: read, parse, get, log_dirs, metadata_log_dir, positive);
        members!(trimtab_recovery::Settings: new, add_topic, add_default, knows_topics, topic, producer_expiration_ms);
        members!(trimtab_recovery::Control: new, bytes, uncount, proceed, count);
        members!(trimtab_recovery::Stop: at, cancel, reason);
        members!(trimtab_recovery::LogDir: open);
        members!(trimtab_recovery::Error: is_refusal);
        members!(trimtab_recovery::PartitionPlan: jobs);
        members!(trimtab_recovery::Corruption: text);
        members!(trimtab_recovery::PartitionReport: lost_bytes);
        members!(trimtab_recovery::FileIdentity: read);
        members!(trimtab_recovery::SegmentReport: cut_bytes, check, import);
        members!(trimtab_recovery::FileSpool: create, open, unnamed);
        members!(trimtab_recovery::Image: copy);
    };
}
