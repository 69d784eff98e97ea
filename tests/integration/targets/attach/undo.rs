//! Undoing the move of a subscription.

use std::sync::Arc;

use trimtab_events::Position;
use trimtab_targets::TargetError;
use trimtab_targets::pulsar::Hole;
use trimtab_targets::pulsar::subscriptions::{ActionResult, Consume, Outcome, Restore, Skip, Trim};
use trimtab_targets::pulsar::wire::{AckType, SubType};
use trimtab_tests::eventually;
use trimtab_tests::pulsar::PulsarRig;

use super::fixture::{At, Fixture, Hook, expect_done, expect_online, expect_skipped, permit};

/// Builds the undo job from the recorded result of an action.
fn undo_job(fixture: &Fixture, topic: &str, result: &ActionResult) -> Restore {
    Restore {
        subscriber: fixture.subscriber(topic, "s"),
        left_at: result.now,
        resume_at: result.before.resume_at.unwrap(),
        holes: result.before.node.info.holes.clone(),
    }
}

fn restore(fixture: &Fixture, job: &Restore, hook: &Hook<'_>) -> Result<Outcome<ActionResult>, TargetError> {
    fixture.runtime.block_on(fixture.subscriptions.restore(job, hook, &permit()))
}

pub(crate) fn check_undo(rig: &Arc<PulsarRig>) {
    let fixture = Fixture::new(rig, "u");
    undo_restores_the_whole_backlog(&fixture);
    undo_restores_the_previous_position(&fixture);
    undo_restores_individual_acks(&fixture);
    undo_skips_an_active_subscription(&fixture);
    undo_skips_trimmed_data(&fixture);
}

fn undo_restores_the_whole_backlog(fixture: &Fixture) {
    let topic = "acme/keep/beginning";
    let entries = fixture.create_topic(topic, "s", 35);
    let result = expect_done(fixture.consume(topic, "s", entries[29]));
    let job = undo_job(fixture, topic, &result);
    let undone = expect_done(restore(fixture, &job, &Hook::none()));
    assert!(undone.unloaded && !undone.pending && undone.node.is_some(), "{undone:?}");
    assert_eq!(undone.notes, Vec::<String>::new());
    assert_eq!(expect_skipped(restore(fixture, &job, &Hook::none())), Skip::Already(undone.now.unwrap()));
    assert_eq!(fixture.rest.backlog(topic, "s"), entries);
}

fn undo_restores_the_previous_position(fixture: &Fixture) {
    // In the middle of a ledger, and at the end of one.
    for (number, read) in [(0, 13), (1, 20)] {
        let topic = &format!("acme/keep/position-{number}");
        let entries = fixture.create_topic(topic, "s", 35);
        let mut consumer = fixture.rest.consumer(topic, "s", SubType::Exclusive).unwrap();
        // Creating the cursor ledger writes the node, possibly with the latest position. Later positions go to the
        // ledger.
        consumer.acknowledge(AckType::Cumulative, &[entries[0]]);
        eventually!("a cursor ledger", fixture.cursor(topic, "s").unwrap(), |node| node.info.lower_bound());
        consumer.acknowledge(AckType::Cumulative, &[entries[read - 1]]);
        consumer.close();
        fixture.rest.await_stored_acks(topic);
        // While the topic is loaded, the node lags behind the broker. The action records the broker's position.
        let result = expect_done(fixture.consume(topic, "s", entries[34]));
        assert_eq!(result.before.mark_delete, entries[read - 1]);
        assert!(result.before.node.info.mark_delete < entries[read - 1], "{result:?}");
        fixture.rest.unload(topic);
        let undone = expect_done(restore(fixture, &undo_job(fixture, topic, &result), &Hook::none()));
        assert_eq!(undone.now, Some(entries[read - 1]), "{undone:?}");
        assert_eq!(fixture.rest.backlog(topic, "s"), &entries[read..]);
    }
}

fn undo_restores_individual_acks(fixture: &Fixture) {
    let topic = "acme/keep/holes";
    let entries = fixture.create_topic(topic, "s", 35);
    let mut consumer = fixture.rest.consumer(topic, "s", SubType::Shared).unwrap();
    fixture.rest.receive(&mut consumer);
    let individual = [entries[3], entries[9], entries[10], entries[11], entries[31]];
    consumer.acknowledge(AckType::Individual, &individual);
    consumer.close();
    fixture.rest.unload(topic);
    let result = expect_done(fixture.consume(topic, "s", entries[24]));
    let job = undo_job(fixture, topic, &result);
    // An acknowledged range is split at a ledger boundary.
    assert_eq!(job.holes.len(), 4, "{:?}", job.holes);
    let undone = expect_done(restore(fixture, &job, &Hook::none()));
    assert_eq!(undone.notes, Vec::<String>::new());
    let left: Vec<Position> = entries.iter().copied().filter(|p| !individual.contains(p)).collect();
    assert_eq!(fixture.rest.backlog(topic, "s"), left);

    // With too many ranges to restore, the undo adds a note and the messages are redelivered.
    let topic = "acme/keep/many";
    let entries = fixture.create_topic(topic, "s", 15);
    let result = expect_done(fixture.consume(topic, "s", entries[9]));
    let mut job = undo_job(fixture, topic, &result);
    let all = Hole { after: entries[2], last: entries[7] };
    job.holes = vec![all; 3000];
    let undone = expect_done(restore(fixture, &job, &Hook::none()));
    assert!(undone.notes[0].contains("delivered again"), "{undone:?}");
    assert_eq!(fixture.rest.backlog(topic, "s"), entries);
}

fn undo_skips_an_active_subscription(fixture: &Fixture) {
    let topic = "acme/keep/in-use";
    let entries = fixture.create_topic(topic, "s", 35);
    let result = expect_done(fixture.consume(topic, "s", entries[19]));
    let job = undo_job(fixture, topic, &result);
    // A consumer is connected.
    let mut consumer = fixture.rest.consumer(topic, "s", SubType::Shared).unwrap();
    expect_online(restore(fixture, &job, &Hook::none()));
    assert_eq!(fixture.rest.receive(&mut consumer), &entries[20..]);
    consumer.acknowledge(AckType::Individual, &[entries[20]]);
    consumer.close();
    // The cursor has moved since the action.
    assert_eq!(expect_skipped(restore(fixture, &job, &Hook::none())), Skip::Moved(entries[20]));
    assert_eq!(fixture.rest.backlog(topic, "s"), &entries[21..]);
    // A consumer reconnects while trimtab is attached.
    let rest = fixture.rest.clone();
    let hook = Hook::before(At::Act, move || {
        rest.consumer(topic, "s", SubType::Exclusive).err().expect("the broker must reject the consumer");
    });
    let job = Restore { left_at: None, ..job };
    expect_online(restore(fixture, &job, &hook));
    assert_eq!(fixture.rest.backlog(topic, "s"), &entries[21..]);
}

fn undo_skips_trimmed_data(fixture: &Fixture) {
    let topic = "acme/u/trimmed";
    let entries = fixture.create_topic(topic, "s", 35);
    let ledgers = vec![entries[0].ledger, entries[10].ledger];
    let job = Consume { subscriber: fixture.subscriber(topic, "s"), up_to: entries[19], trim: Trim::These(ledgers) };
    let result = expect_done(fixture.runtime.block_on(fixture.subscriptions.consume(&job, &Hook::none(), &permit())));
    let skip = expect_skipped(restore(fixture, &undo_job(fixture, topic, &result), &Hook::none()));
    assert!(matches!(&skip, Skip::NoSuchEntry(why) if why.contains("gone")), "{skip:?}");
    assert_eq!(fixture.rest.backlog(topic, "s"), &entries[20..]);
}
