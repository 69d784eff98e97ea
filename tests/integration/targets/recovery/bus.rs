//! Recovery over the bus: workers come, die, lie or never were there, and the log dir comes out as one process leaves it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use trimtab_bus::{Bus, BusOptions, InProcess, Role};
use trimtab_events::{Body, Event, RecoveryReport, RecoverySegment, RecoveryWork, SegmentFound, SideFile, Trace};
use trimtab_recovery::{Control, Options, Outcome, RunReport, SegmentReport, Stop, recover_with};
use trimtab_recovery_worker::RecoveryParts;
use trimtab_recovery_worker::RecoveryWorker;
use trimtab_recovery_worker::{LogDirLane, OverBus, OverOptions, Segments, build};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::metrics::{Metrics, RecoveryMetrics};
use trimtab_runtime::sign::{Signer, Trusted};
use trimtab_runtime::worker::{self, LoopOptions, Out, Worker};
use trimtab_tests::eventually;

use super::support;

use support::{
    Batch, FIXTURE_NOW, differences, fixture, large_log_dir, log_dir, options, run_successfully, step, step_to_report,
};
use trimtab_tests::book::{Scenario, commands_for};
use trimtab_tests::eventually::{Deadline, LIMIT};
use trimtab_tests::nats::NatsRig;
use trimtab_tests::ports::Port;
use trimtab_tests::process::Process;
use trimtab_tests::trimtab as binary;
use trimtab_tests::typist::Typist;

/// The number of segments that a recovery of the sample log dir verifies.
const SAMPLE_SEGMENTS: u64 = 72;
/// The number of segments in [`Fixture::small`].
const SMALL_SEGMENTS: u64 = 6;

/// Offers every segment to the workers, with a short heartbeat timeout.
fn offer_everything() -> OverOptions {
    OverOptions { min_bytes: 0, silence: Duration::from_secs(20), ..OverOptions::default() }
}

/// A log dir to recover with workers, and a twin that a single process has recovered.
struct Fixture {
    _top: tempfile::TempDir,
    dir: PathBuf,
    twin: PathBuf,
    lane: LogDirLane,
    bus: Arc<InProcess>,
    stop: CancellationToken,
}

impl Fixture {
    /// The sample log dir, after `damage` is applied.
    fn sample(damage: impl Fn(&Path)) -> Fixture {
        let (top, dir) = fixture();
        damage(&dir);
        Fixture::new(top, dir)
    }

    /// One partition of a few segments, with transactions.
    fn small() -> Fixture {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("data");
        let batch = |i: i64| Batch {
            base: i,
            records: 1,
            producer: Some((1000 + i % 3, 0, i as i32 / 3)),
            transactional: true,
            leader_epoch: i as i32 / 50,
            timestamp: 1_000_000 + i,
            payload: 500,
            marker: None,
        };
        let segment = |n: i64| (n * 40, (n * 40..n * 40 + 40).flat_map(|i| batch(i).bytes()).collect());
        log_dir(&dir, &(0..SMALL_SEGMENTS as i64).map(segment).collect::<Vec<_>>());
        Fixture::new(top, dir)
    }

    fn new(top: tempfile::TempDir, dir: PathBuf) -> Fixture {
        let twin = dir.with_file_name("twin");
        trimtab_tests::kafka::copy(&dir, &twin).unwrap();
        run_successfully(&options(&twin, FIXTURE_NOW));
        let lane = LogDirLane::of(&dir, "host", None).unwrap().unwrap();
        let bus = Arc::new(InProcess::new(BusOptions::default()));
        Fixture { _top: top, dir, twin, lane, bus, stop: CancellationToken::new() }
    }

    /// Starts a worker and returns its public key.
    fn worker(&self, lane: &LogDirLane) -> String {
        let signer = Signer::ephemeral();
        let key = signer.public_key();
        let parts = RecoveryParts {
            signer,
            at_once: Semaphore::new(2),
            clock: Clock::system(),
            instance: format!("worker-{}", &key[..8]),
            metrics: Arc::new(RecoveryMetrics::new()),
        };
        let worker = Arc::new(RecoveryWorker::new(lane.clone(), Arc::new(parts)));
        let loop_options = LoopOptions { at_once: 2, ..LoopOptions::default() };
        let bus: Arc<dyn Bus> = self.bus.clone();
        tokio::spawn(worker::run(worker, bus, loop_options, Arc::new(Metrics::new()), self.stop.clone()));
        key
    }

    /// Recovers with `local_threads` threads in this process, trusting these keys. Returns the report and the number of
    /// segments that workers verified.
    async fn recover(
        &self,
        local_threads: usize,
        trusted: impl IntoIterator<Item = String>,
        over: OverOptions,
    ) -> (RunReport, u64) {
        let over = OverBus {
            bus: self.bus.clone(),
            runtime: tokio::runtime::Handle::current(),
            lanes: vec![self.lane.clone()],
            trusted: Trusted::new(trusted).unwrap(),
            instance: "finisher".to_owned(),
            clock: Clock::system(),
            options: over,
        };
        let segments = Arc::new(Segments::new(local_threads, Some(over), Arc::new(RecoveryMetrics::new())));
        let listening = tokio::spawn(segments.clone().listen(self.stop.clone()));
        let options = Options { threads: local_threads.max(1), ..options(&self.dir, FIXTURE_NOW) };
        let verifier = segments.clone();
        let run = move || recover_with(&options, &Stop::default(), &|_| (), verifier.as_ref()).unwrap();
        let report = tokio::task::spawn_blocking(run).await.unwrap();
        self.stop.cancel();
        listening.await.unwrap();
        (report, segments.elsewhere())
    }

    fn assert_equals_twin(&self) {
        assert_eq!(differences(&self.twin, &self.dir), Vec::<String>::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_produce_the_same_files_as_one_process() {
    let fixture = Fixture::sample(|_| ());
    let keys = [fixture.worker(&fixture.lane), fixture.worker(&fixture.lane)];
    // This process verifies no segment itself.
    let (report, by_workers) = fixture.recover(0, keys, offer_everything()).await;
    assert_eq!((report.outcome, by_workers), (Outcome::Recovered, SAMPLE_SEGMENTS), "{:?}", report.errors);
    fixture.assert_equals_twin();
    let left = fs::read_dir(&fixture.lane.side).unwrap().count();
    assert_eq!(left, 0, "a side file is deleted when it is imported");
    fixture.lane.clean();
    assert!(!fixture.lane.side.exists());
}

/// Small segments are verified locally.
#[tokio::test(flavor = "multi_thread")]
async fn only_large_segments_are_offered_to_workers() {
    let fixture = Fixture::sample(|_| ());
    let keys = [fixture.worker(&fixture.lane)];
    let over = OverOptions { min_bytes: 15_001, ..offer_everything() };
    let (report, by_workers) = fixture.recover(0, keys, over).await;
    assert_eq!(report.outcome, Outcome::Recovered);
    assert!(by_workers > 0 && by_workers < SAMPLE_SEGMENTS, "{by_workers}");
    fixture.assert_equals_twin();
}

#[tokio::test(flavor = "multi_thread")]
async fn local_threads_and_workers_share_the_work() {
    // Which side is faster depends on the machine, so try several times.
    for _ in 0..20 {
        let fixture = Fixture::sample(|_| ());
        let keys = [fixture.worker(&fixture.lane), fixture.worker(&fixture.lane)];
        let (report, by_workers) = fixture.recover(1, keys, offer_everything()).await;
        assert_eq!(report.outcome, Outcome::Recovered);
        fixture.assert_equals_twin();
        if by_workers > 0 && by_workers < SAMPLE_SEGMENTS {
            return;
        }
    }
    panic!("the work was never shared");
}

#[tokio::test(flavor = "multi_thread")]
async fn segments_are_verified_locally_without_workers() {
    let fixture = Fixture::sample(|_| ());
    let (report, by_workers) = fixture.recover(2, [], offer_everything()).await;
    assert_eq!((report.outcome, by_workers, report.threads), (Outcome::Recovered, 0, 2));
    fixture.assert_equals_twin();
    // The remaining offers are bounded. They expire, so a later worker does not start them.
    let on_offer = fixture.bus.depth(Role::Recovery).await.unwrap();
    assert!(on_offer <= OverOptions::default().ahead as u64 * 24, "{on_offer}");
}

/// A worker on another lane receives no segment.
#[tokio::test(flavor = "multi_thread")]
async fn workers_of_another_host_get_nothing() {
    let fixture = Fixture::sample(|_| ());
    let other = LogDirLane::of(&fixture.dir, "another host", None).unwrap().unwrap();
    let keys = [fixture.worker(&other)];
    let (report, by_workers) = fixture.recover(1, keys, offer_everything()).await;
    assert_eq!((report.outcome, by_workers), (Outcome::Recovered, 0));
    fixture.assert_equals_twin();
}

/// Corrupts a batch in the middle of one segment, so that its checksum fails.
fn corrupt_segment(dir: &Path) {
    let log = dir.join("lab-plain-0-0/00000000000000000217.log");
    let mut bytes = fs::read(&log).unwrap();
    bytes[12_000] ^= 4;
    fs::write(&log, bytes).unwrap();
}

/// A segment is never cut on a worker's report alone, even a correct one.
#[tokio::test(flavor = "multi_thread")]
async fn damaged_segment_is_verified_locally_before_the_cut() {
    let fixture = Fixture::sample(corrupt_segment);
    let keys = [fixture.worker(&fixture.lane)];
    let (report, by_workers) = fixture.recover(0, keys, offer_everything()).await;
    assert_eq!((report.outcome, by_workers), (Outcome::Recovered, SAMPLE_SEGMENTS - 1), "{:?}", report.errors);
    let cut: Vec<_> = report.dirs[0].partitions.iter().flat_map(|p| &p.cuts).collect();
    assert!(cut.len() == 1 && cut[0].segment == 217, "{cut:?}");
    fixture.assert_equals_twin();
}

/// A worker that lets the test modify each report before it is sent.
struct TamperingWorker<F> {
    lane: LogDirLane,
    signer: Signer,
    tamper: F,
}

/// A report that is about to be sent, with the job and the true scan result.
struct DraftReport<'a> {
    lane: &'a LogDirLane,
    job: &'a RecoverySegment,
    report: RecoveryReport,
    found: SegmentReport,
}

impl DraftReport<'_> {
    /// Replaces the side file, and updates its size and hash in the report.
    fn replace_side_file(&mut self, images: &[u8], report: &SegmentReport) {
        let mut bytes = images.to_vec();
        let json = serde_json::to_vec(report).unwrap();
        bytes.extend_from_slice(&json);
        bytes.extend_from_slice(&(json.len() as u32).to_be_bytes());
        bytes.extend_from_slice(b"ttrcvs01");
        let path = format!("{}-lie.images", self.job.id);
        fs::write(self.lane.side.join(&path), &bytes).unwrap();
        let sha256 = Sha256::digest(&bytes).iter().map(|byte| format!("{byte:02x}")).collect();
        self.report.images = Some(SideFile { path, bytes: bytes.len() as u64, sha256 });
    }

    /// The content of the current side file.
    fn side_file_bytes(&self) -> Vec<u8> {
        fs::read(self.lane.side.join(&self.report.images.as_ref().unwrap().path)).unwrap()
    }
}

impl<F: Fn(&mut DraftReport<'_>, &Signer) -> Option<Signer> + Send + Sync + 'static> Worker for TamperingWorker<F> {
    fn role(&self) -> Role {
        Role::Recovery
    }

    fn lane(&self) -> Option<&str> {
        Some(&self.lane.lane)
    }

    fn handle<'a>(
        &'a self,
        _event: &'a Event,
        body: Body,
        out: &'a Out,
    ) -> futures::future::BoxFuture<'a, Result<(), worker::Failure>> {
        Box::pin(async move {
            let Body::RecoverySegment(job) = body else { panic!("{body:?}") };
            let control = Control::new(&Stop::default());
            let (found, images) = build(&self.lane, &job, "true", &control).unwrap();
            let report = RecoveryReport {
                job: job.id,
                lane: job.lane.clone(),
                worker: "liar".to_owned(),
                state: RecoveryWork::Verified,
                bytes: control.bytes(),
                seen: Some(job.seen),
                found: Some(SegmentFound {
                    whole: true,
                    valid_bytes: found.valid_bytes,
                    next_offset: found.next_offset,
                    batches: found.batches,
                    records: found.records,
                }),
                images: Some(images),
                why: None,
            };
            let mut draft = DraftReport { lane: &self.lane, job: &job, report, found };
            let other = (self.tamper)(&mut draft, &self.signer);
            let report = draft.report;
            let lane = report.lane.clone();
            let now = jiff::Timestamp::now();
            let id = uuid::Uuid::now_v7().to_string();
            let mut event = Event::new(id, "/trimtab/recovery/liar", &lane, now, Trace::default(), report)?;
            other.as_ref().unwrap_or(&self.signer).sign(&mut event).unwrap();
            out.emit(&event).await.map(|_| ())
        })
    }
}

/// Recovers with a trusted worker that modifies its reports. Returns how many reports were accepted.
async fn recover_with_tampering(
    tamper: impl Fn(&mut DraftReport<'_>, &Signer) -> Option<Signer> + Send + Sync + 'static,
    over: OverOptions,
) -> u64 {
    let fixture = Fixture::small();
    let signer = Signer::ephemeral();
    let key = signer.public_key();
    let tampering_worker = Arc::new(TamperingWorker { lane: fixture.lane.clone(), signer, tamper });
    let bus: Arc<dyn Bus> = fixture.bus.clone();
    let options = LoopOptions { at_once: 4, ..LoopOptions::default() };
    tokio::spawn(worker::run(tampering_worker, bus, options, Arc::new(Metrics::new()), fixture.stop.clone()));
    let (report, by_workers) = fixture.recover(0, [key], over).await;
    assert_eq!(report.outcome, Outcome::Recovered, "{:?}", report.errors);
    fixture.assert_equals_twin();
    by_workers
}

#[tokio::test(flavor = "multi_thread")]
async fn unmodified_reports_are_accepted() {
    assert_eq!(recover_with_tampering(|_, _| None, offer_everything()).await, SMALL_SEGMENTS);
    // A side file that the test rewrites without changes is accepted too.
    let rewrite_unchanged = |draft: &mut DraftReport<'_>, _: &Signer| {
        let (bytes, found) = (draft.side_file_bytes(), draft.found.clone());
        draft.replace_side_file(&bytes, &found);
        None
    };
    assert_eq!(recover_with_tampering(rewrite_unchanged, offer_everything()).await, SMALL_SEGMENTS);
}

#[tokio::test(flavor = "multi_thread")]
async fn inconsistent_reports_are_rejected() {
    type Tamper = fn(&mut DraftReport<'_>);
    let cases: &[(&str, Tamper)] = &[
        ("failed state", |draft| {
            draft.report.state = RecoveryWork::Failed;
            draft.report.why = Some("no such disk".to_owned());
        }),
        ("another inode", |draft| draft.report.seen.as_mut().unwrap().inode += 1),
        ("another size", |draft| draft.report.seen.as_mut().unwrap().size -= 1),
        ("another time", |draft| draft.report.seen.as_mut().unwrap().modified_ns += 1),
        ("no file was seen", |draft| draft.report.seen = None),
        ("no side file", |draft| draft.report.images = None),
        ("another hash", |draft| draft.report.images.as_mut().unwrap().sha256 = "0".repeat(64)),
        ("another size of the side file", |draft| draft.report.images.as_mut().unwrap().bytes += 1),
        ("a side file that is not there", |draft| draft.report.images.as_mut().unwrap().path = "x.images".to_owned()),
        ("a side file elsewhere", |draft| {
            let images = draft.report.images.as_mut().unwrap();
            fs::copy(draft.lane.side.join(&images.path), draft.lane.side.join("../x.images")).unwrap();
            images.path = "../x.images".to_owned();
        }),
        ("a link to a side file", |draft| {
            let images = draft.report.images.as_mut().unwrap();
            let link = format!("{}-link.images", draft.job.id);
            let _ = fs::remove_file(draft.lane.side.join(&link));
            std::os::unix::fs::symlink(&images.path, draft.lane.side.join(&link)).unwrap();
            images.path = link;
        }),
        ("a side file that changed since", |draft| {
            let path = draft.lane.side.join(&draft.report.images.as_ref().unwrap().path);
            let mut bytes = fs::read(&path).unwrap();
            bytes[0] ^= 1;
            fs::write(path, bytes).unwrap();
        }),
        ("a side file in another format", |draft| {
            let bytes = b"nothing of the kind, but long enough".to_vec();
            let path = format!("{}-none.images", draft.job.id);
            fs::write(draft.lane.side.join(&path), &bytes).unwrap();
            let sha256 = Sha256::digest(&bytes).iter().map(|byte| format!("{byte:02x}")).collect();
            draft.report.images = Some(SideFile { path, bytes: bytes.len() as u64, sha256 });
        }),
        ("false report of damage", |draft| {
            let (bytes, mut found) = (draft.side_file_bytes(), draft.found.clone());
            found.end = trimtab_recovery::ScanEnd::Torn;
            found.valid_bytes = 0;
            draft.replace_side_file(&bytes, &found);
        }),
        ("false refusal", |draft| {
            let (bytes, mut found) = (draft.side_file_bytes(), draft.found.clone());
            found.end = trimtab_recovery::ScanEnd::Refused { position: 0, why: "no".into(), hint: "no".into() };
            draft.replace_side_file(&bytes, &found);
        }),
        ("intact, but with missing bytes", |draft| {
            let (bytes, mut found) = (draft.side_file_bytes(), draft.found.clone());
            found.valid_bytes -= 1;
            draft.replace_side_file(&bytes, &found);
        }),
        ("another segment", |draft| {
            let (bytes, mut found) = (draft.side_file_bytes(), draft.found.clone());
            found.base_offset += 1;
            draft.replace_side_file(&bytes, &found);
        }),
        ("another file identity in the side file", |draft| {
            let (bytes, mut found) = (draft.side_file_bytes(), draft.found.clone());
            found.identity.inode += 1;
            draft.replace_side_file(&bytes, &found);
        }),
        ("images that are not there", |draft| {
            let (bytes, mut found) = (draft.side_file_bytes(), draft.found.clone());
            let place = (bytes.len() as u64 + 10_000, 8);
            found.offset_index = trimtab_recovery::Image { length: 8, crc: 0, parts: vec![place] };
            draft.replace_side_file(&bytes, &found);
        }),
        ("an index out of order", |draft| {
            let mut bytes = draft.side_file_bytes();
            let mut found = draft.found.clone();
            let at = bytes.len() as u64;
            let entries: Vec<u8> = [5_u32, 900, 4, 800].iter().flat_map(|n| n.to_be_bytes()).collect();
            let crc = crc32c(&entries);
            bytes.extend_from_slice(&entries);
            found.offset_index = trimtab_recovery::Image { length: 16, crc, parts: vec![(at, 16)] };
            draft.replace_side_file(&bytes, &found);
        }),
        ("an index that points past the segment", |draft| {
            let mut bytes = draft.side_file_bytes();
            let mut found = draft.found.clone();
            let at = bytes.len() as u64;
            let entries: Vec<u8> = [1_u32, u32::MAX].iter().flat_map(|n| n.to_be_bytes()).collect();
            let crc = crc32c(&entries);
            bytes.extend_from_slice(&entries);
            found.offset_index = trimtab_recovery::Image { length: 8, crc, parts: vec![(at, 8)] };
            draft.replace_side_file(&bytes, &found);
        }),
        ("images longer than their parts", |draft| {
            let (bytes, mut found) = (draft.side_file_bytes(), draft.found.clone());
            found.producers.parts = vec![(0, 43); 50];
            draft.replace_side_file(&bytes, &found);
        }),
    ];
    for (what, tamper) in cases {
        let tamper = *tamper;
        let apply = move |draft: &mut DraftReport<'_>, _: &Signer| {
            tamper(draft);
            None
        };
        assert_eq!(recover_with_tampering(apply, offer_everything()).await, 0, "{what}");
    }
}

fn crc32c(bytes: &[u8]) -> u32 {
    super::reference::crc32c(bytes)
}

/// Such reports are ignored: the segment waits for the heartbeat timeout and is then verified locally.
#[tokio::test(flavor = "multi_thread")]
async fn reports_with_an_untrusted_key_or_unknown_job_are_ignored() {
    let over = OverOptions { silence: Duration::from_millis(200), slots: 80, ahead: 80, ..offer_everything() };
    let other_key = |_: &mut DraftReport<'_>, _: &Signer| Some(Signer::ephemeral());
    assert_eq!(recover_with_tampering(other_key, over.clone()).await, 0);
    let other_job = |draft: &mut DraftReport<'_>, _: &Signer| {
        draft.report.job = uuid::Uuid::now_v7();
        None
    };
    assert_eq!(recover_with_tampering(other_job, over).await, 0);
}

/// The worker sends 1 heartbeat and nothing after it.
#[tokio::test(flavor = "multi_thread")]
async fn segment_is_verified_locally_after_a_heartbeat_timeout() {
    let over = OverOptions { silence: Duration::from_millis(300), slots: 80, ahead: 80, ..offer_everything() };
    let silent = |draft: &mut DraftReport<'_>, _: &Signer| {
        draft.report.state = RecoveryWork::Working;
        None
    };
    assert_eq!(recover_with_tampering(silent, over).await, 0);
}

/// The first offers expire before a worker starts. That worker receives them again, and all later ones.
#[tokio::test(flavor = "multi_thread")]
async fn expired_offers_are_repeated() {
    let fixture = Fixture::small();
    let signer = Signer::ephemeral();
    let parts = |signer| RecoveryParts {
        signer,
        at_once: Semaphore::new(1),
        clock: Clock::system(),
        instance: "late".to_owned(),
        metrics: Arc::new(RecoveryMetrics::new()),
    };
    let key = signer.public_key();
    let late = Arc::new(RecoveryWorker::new(fixture.lane.clone(), Arc::new(parts(signer))));
    let (bus, stop): (Arc<dyn Bus>, _) = (fixture.bus.clone(), fixture.stop.clone());
    tokio::spawn(async move {
        // Elapsed time is the input: the first offers must expire.
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        worker::run(late, bus, LoopOptions { at_once: 1, ..LoopOptions::default() }, Arc::new(Metrics::new()), stop)
            .await;
    });
    let over = OverOptions { ahead: 2, valid: Duration::from_millis(700), ..offer_everything() };
    let (report, by_workers) = fixture.recover(0, [key], over).await;
    assert_eq!((report.outcome, by_workers), (Outcome::Recovered, SMALL_SEGMENTS), "{:?}", report.errors);
    fixture.assert_equals_twin();
}

/// A worker reads a file only if it is a segment of its log dir, is unchanged since the offer, and the offer has not
/// expired.
#[tokio::test(flavor = "multi_thread")]
async fn workers_reject_invalid_and_expired_jobs() {
    let fixture = Fixture::small();
    let key = fixture.worker(&fixture.lane);
    let path = fixture.dir.join("t-0/00000000000000000040.log");
    let identity = trimtab_recovery::FileIdentity::read(&path).unwrap();
    let seen = trimtab_events::FileSeen {
        inode: identity.inode,
        size: identity.size,
        modified_ns: i64::try_from(identity.modified_ns).unwrap(),
    };
    let now_ms = Clock::system().now_ms();
    let good = RecoverySegment {
        id: uuid::Uuid::nil(),
        lane: fixture.lane.lane.clone(),
        folder: "t-0".to_owned(),
        file: "00000000000000000040.log".to_owned(),
        base_offset: 40,
        index_interval_bytes: 4096,
        segment_index_bytes: 10_485_760,
        seen,
        void_after_ms: now_ms + 60_000,
    };
    fs::write(fixture.dir.parent().unwrap().join("00000000000000000000.log"), b"secret").unwrap();
    let other_time = trimtab_events::FileSeen { modified_ns: seen.modified_ns + 1, ..seen };
    let cases: [(&str, RecoverySegment, RecoveryWork); 6] = [
        ("good", good.clone(), RecoveryWork::Verified),
        (
            "void",
            RecoverySegment { void_after_ms: now_ms - 1, index_interval_bytes: 1, ..good.clone() },
            RecoveryWork::Void,
        ),
        ("another state", RecoverySegment { seen: other_time, ..good.clone() }, RecoveryWork::Failed),
        ("gone", RecoverySegment { folder: "t-9".into(), ..good.clone() }, RecoveryWork::Failed),
        (
            "outside",
            RecoverySegment {
                folder: "..".into(),
                file: "00000000000000000000.log".into(),
                base_offset: 0,
                ..good.clone()
            },
            RecoveryWork::Failed,
        ),
        ("no segment", RecoverySegment { file: "partition.metadata".into(), ..good.clone() }, RecoveryWork::Failed),
    ];
    for (what, mut job, expected) in cases {
        job.id = job.id_of();
        let (id, lane, now) = (job.id, job.lane.clone(), jiff::Timestamp::now());
        let event = Event::new(id.to_string(), "/trimtab/test", &lane, now, Trace::default(), job).unwrap();
        fixture.bus.publish(&event).await.unwrap();
        let trusted = Trusted::new([key.clone()]).unwrap();
        let state = loop {
            let taken = tokio::time::timeout(LIMIT, fixture.bus.take_lane(Role::Finisher, &lane)).await;
            let taken = taken.expect("in time").unwrap();
            let event = taken.event.as_ref().unwrap();
            trusted.check(event).unwrap();
            let Body::RecoveryReport(report) = event.body().unwrap() else { panic!("{event:?}") };
            taken.settle.done().await.unwrap();
            assert_eq!(report.job, id);
            if report.state != RecoveryWork::Working {
                assert_eq!(report.images.is_some(), report.state == RecoveryWork::Verified);
                break report.state;
            }
        };
        assert_eq!(state, expected, "{what}");
    }
    // A job whose id does not match its content is dead-lettered.
    let event =
        Event::new("x", "/trimtab/test", &good.lane.clone(), jiff::Timestamp::now(), Trace::default(), good).unwrap();
    fixture.bus.publish(&event).await.unwrap();
    let dead = eventually!(async "a dead letter", fixture.bus.dead(1).await.unwrap(), |dead| !dead.is_empty());
    assert!(dead[0].why.contains("does not match the segment that the job names"));
    fixture.stop.cancel();
    let beside: Vec<_> = fs::read_dir(&fixture.lane.side).unwrap().map(|e| e.unwrap().file_name()).collect();
    assert_eq!(beside.len(), 1, "{beside:?}");
}

/// A large log dir, a real NATS server, and keys and state directories for separate processes.
struct ProcessFixture {
    _top: tempfile::TempDir,
    dir: PathBuf,
    twin: PathBuf,
    nats: NatsRig,
    keys: Vec<(String, String)>,
    state_dirs: Vec<PathBuf>,
}

const PARTITIONS: usize = 8;

impl ProcessFixture {
    fn new() -> ProcessFixture {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("data");
        fs::create_dir(&dir).unwrap();
        large_log_dir(&dir, "t", PARTITIONS, 2, 20);
        let twin = top.path().join("twin");
        trimtab_tests::kafka::copy(&dir, &twin).unwrap();
        run_successfully(&options(&twin, FIXTURE_NOW));
        let state_dirs: Vec<PathBuf> = ["finisher", "one", "two", "audit"].map(|name| top.path().join(name)).into();
        let keys = state_dirs.iter().map(|folder| {
            fs::create_dir(folder).unwrap();
            let file = folder.join("seed").display().to_string();
            let public = binary::run(folder, &["keys", "new", &file]).exits(0).out.trim().to_owned();
            (file, public)
        });
        let keys = keys.collect();
        ProcessFixture { dir, twin, nats: NatsRig::single().unwrap(), keys, state_dirs, _top: top }
    }

    fn worker(&self, number: usize, env: &[(&str, &str)]) -> Process {
        let dir = self.dir.display().to_string();
        let url = self.nats.url();
        let args = ["recovery", &dir, "--nats", &url, "--seed-file", &self.keys[number].0, "--threads", "1"];
        let process = binary::start("worker", &self.state_dirs[number], &args, env).unwrap();
        eventually!("the worker starts", fs::read_to_string(process.log()).unwrap(), |log| log.contains("\"running\""));
        process
    }

    fn recover(&self, more: &[&str], env: &[(&str, &str)]) -> binary::Running {
        let (dir, url) = (self.dir.display().to_string(), self.nats.url());
        let (seed, one, two) = (&self.keys[0].0, &self.keys[1].1, &self.keys[2].1);
        let args = ["recover", &dir, "--threads", "1", "--now", "2026-11-29T00:00:00Z", "--nats", &url];
        let trust = ["--seed-file", seed, "--trust-worker", one, "--trust-worker", two];
        binary::begin(&self.state_dirs[0], &[&args[..], &trust, more].concat(), env)
    }

    /// The number of offers in the server's job stream.
    fn offers(&self) -> u64 {
        let page = format!("{}/jsz?streams=true", self.nats.monitor(0));
        let page = trimtab_tests::http::once("GET", &page, None, None, LIMIT).unwrap().body;
        let page: serde_json::Value = serde_json::from_str(&page).unwrap();
        let streams = page["account_details"].as_array().into_iter().flatten();
        let mut streams = streams.flat_map(|account| account["stream_detail"].as_array().into_iter().flatten());
        streams
            .find(|stream| stream["name"] == "TT_JOB")
            .map_or(0, |stream| stream["state"]["messages"].as_u64().unwrap())
    }

    /// Waits until process `pid` has begun a segment.
    fn wait_for_work(&self, pid: u32) {
        let side = self.dir.with_file_name("data.trimtab-images");
        let (deadline, owner) = (Deadline::start(), format!("-{pid}-"));
        loop {
            let lanes = fs::read_dir(&side).into_iter().flatten().flatten();
            let files = lanes.flat_map(|lane| fs::read_dir(lane.path()).into_iter().flatten().flatten());
            let names: Vec<String> = files.map(|file| file.file_name().to_string_lossy().into_owned()).collect();
            if names.iter().any(|name| name.ends_with(".part") && name.contains(&owner)) {
                return;
            }
            // The file exists for milliseconds. The growing pauses of `eventually!` would miss it.
            let pause = deadline.next_pause(&format!("a partial file of process {pid}"), &names);
            std::thread::sleep(pause.min(Duration::from_millis(1)));
        }
    }

    fn assert_equals_twin(&self) {
        assert_eq!(differences(&self.twin, &self.dir), Vec::<String>::new());
        assert!(!self.dir.with_file_name("data.trimtab-images").exists(), "the side directory must be removed");
    }
}

/// The number of segments that workers verified, from the output of `recover`.
fn verified_by_workers(ended: &binary::Ended) -> usize {
    let line = ended.out.lines().find(|line| line.ends_with("segments were verified by workers"));
    line.and_then(|line| line.split(' ').next()?.parse().ok()).unwrap_or_else(|| panic!("{ended:?}"))
}

#[test]
#[ignore = "needs nats-server"]
fn recovery_completes_when_one_of_two_workers_is_killed() {
    let fixture = ProcessFixture::new();
    let spans = trimtab_tests::otlp::Receiver::start().unwrap();
    let otlp = [("OTEL_EXPORTER_OTLP_ENDPOINT", spans.url())];
    let env: Vec<(&str, &str)> = otlp.iter().map(|(k, v)| (*k, v.as_str())).collect();
    let url = fixture.nats.url();
    let audit_args = ["audit", "run", "--nats", &url, "--trust-executor", &fixture.keys[0].1, "--name", "one"];
    let mut audit = binary::start("audit", &fixture.state_dirs[3], &audit_args, &[]).unwrap();
    let mut first = fixture.worker(1, &env);
    let mut second = fixture.worker(2, &env);
    let http = Port::take().unwrap();
    let address = http.address();
    let running = fixture.recover(&["--http", &address], &env);
    fixture.wait_for_work(first.pid());
    first.kill9().unwrap();
    // The running recovery exports its progress.
    let metrics = format!("http://{address}/metrics");
    let page = || trimtab_tests::http::once("GET", &metrics, None, None, LIMIT).unwrap().body;
    let names = ["done_bytes", "size_bytes", "segments_done", "partitions_all", "rate_bytes_per_second"];
    let has_progress =
        |page: &str| names.iter().all(|name| page.contains(&format!("trimtab_recovery_{name}{{log_dir=")));
    eventually!("progress metrics", page(), |page| has_progress(page));
    let ended = running.wait().exits(0);
    assert!(verified_by_workers(&ended) >= 1, "{ended:?}");
    fixture.assert_equals_twin();

    // The audit log has a record for each partition and one for the log dir.
    let state = &fixture.state_dirs[3];
    let recoveries = || {
        let listed = binary::run(state, &["audit", "list", "--output", "json"]);
        let lines = listed.out.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
        lines.filter(|line| line["verdict"] == "recover").collect::<Vec<_>>()
    };
    let all = eventually!("a complete audit log", recoveries(), |all| all.len() == PARTITIONS + 1);
    assert!(all.iter().all(|line| line["status"] == "recovered"), "{all:#?}");
    assert!(audit.stop().unwrap().success());
    assert!(second.stop().unwrap().success());

    // Each partition has one trace across all processes.
    let mut by_workers = 0;
    for recovery in all.iter().filter(|line| line["subject"].as_str().unwrap().contains("/t-")) {
        let trace = spans.trace(recovery["trace_id"].as_str().unwrap());
        let names: Vec<&str> = trace.iter().map(|span| span.name.as_str()).collect();
        for name in ["recover partition", "verify segment", "fold", "repair"] {
            assert!(names.contains(&name), "{recovery}: {names:?}");
        }
        assert_eq!(names.iter().filter(|name| **name == "recover partition").count(), 1);
        let read: Vec<_> = trace.iter().filter(|span| span.name == "read segment").collect();
        assert!(read.iter().all(|span| span.role == "recovery"));
        by_workers += read.len();
    }
    assert!(by_workers >= verified_by_workers(&ended) - 1, "{by_workers}");
}

#[test]
#[ignore = "needs nats-server"]
fn worker_joins_a_running_recovery_and_stops_gracefully() {
    let fixture = ProcessFixture::new();
    let mut running = fixture.recover(&[], &[]);
    // The recovery starts without workers and offers segments. It stays frozen, so a worker can join however fast the
    // disk is.
    eventually!(
        "an offered segment",
        {
            step(&mut running);
            fixture.offers()
        },
        |offers| *offers > 0
    );
    let mut worker = fixture.worker(1, &[]);
    fixture.wait_for_work(worker.pid());
    // A worker that is asked to stop finishes its current segment.
    assert!(worker.stop().unwrap().success());
    running.thaw();
    let ended = running.wait().exits(0);
    assert!(verified_by_workers(&ended) >= 1, "{ended:?}");
    fixture.assert_equals_twin();
}

#[test]
#[ignore = "needs nats-server"]
fn recovery_completes_locally_after_nats_crashes() {
    let mut fixture = ProcessFixture::new();
    let worker = fixture.worker(1, &[]);
    let running = fixture.recover(&[], &[]);
    fixture.wait_for_work(worker.pid());
    fixture.nats.kill9(0).unwrap();
    let ended = running.wait().exits(0);
    assert!(ended.err.contains("what came of the recovery was not told to the audit"), "{ended:?}");
    assert_eq!(differences(&fixture.twin, &fixture.dir), Vec::<String>::new());
}

#[test]
#[ignore = "needs nats-server"]
fn recovery_completes_when_nats_is_unreachable() {
    let mut fixture = ProcessFixture::new();
    fixture.nats.kill9(0).unwrap();
    let ended = fixture.recover(&[], &[]).wait().exits(0);
    assert!(ended.err.contains("recovering without workers"), "{ended:?}");
    fixture.assert_equals_twin();
}

#[test]
#[ignore = "needs nats-server"]
fn console_shows_progress_and_outcome() {
    let fixture = ProcessFixture::new();
    let (url, port) = (fixture.nats.url(), Port::take().unwrap());
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/pulsar/metadata-small.jsonl.gz").display().to_string();
    let policies = data.replace("metadata-small.jsonl.gz", "topic-policies.json");
    let address = port.address();
    let plan = ["console", "--snapshot", &data, "--topic-policies", &policies, "--http", &address];
    let bus_args = ["--nats", &url, "--trust-executor", &fixture.keys[0].1];
    let mut console = binary::start("console", &fixture.state_dirs[3], &[&plan[..], &bus_args].concat(), &[]).unwrap();
    let recoveries = || {
        let url = format!("http://{address}/api/v1/recoveries");
        let answer = trimtab_tests::http::once("GET", &url, None, None, LIMIT).ok()?;
        answer.json().ok()?.as_array().cloned()
    };
    eventually!("the console starts", (recoveries(), console.tail()), |(all, _)| all.is_some());
    let mut running = fixture.recover(&[], &[]);
    running.freeze();
    let mut progress = || {
        step_to_report(&mut running);
        recoveries().unwrap()
    };
    // The first report can precede the count of the partitions.
    let counted = |all: &[serde_json::Value]| all.first().is_some_and(|one| one["progress"]["partitions"][1] != 0);
    let first = eventually!("a progress report", progress(), |all| counted(all)).remove(0);
    running.thaw();
    assert_eq!(
        (&first["state"], &first["progress"]["partitions"][1]),
        (&"under way".into(), &PARTITIONS.into()),
        "{first}"
    );
    let _ = running.wait().exits(0);
    // The outcome comes from the signed events, and the progress is reported next to it.
    let recorded = |all: &[serde_json::Value]| {
        all.iter().any(|one| one["state"] == "recovered" && one["partitions"]["recovered"] == PARTITIONS)
    };
    let all = eventually!("the final report", recoveries().unwrap(), |all| {
        recorded(all) && all[0]["progress"]["phase"] == "done"
    });
    assert_eq!((all.len(), &all[0]["run"]), (1, &first["run"]), "{all:?}");
    assert_eq!(
        (&all[0]["progress"]["phase"], &all[0]["segments"]),
        (&"done".into(), &(2 * PARTITIONS).into()),
        "{all:?}"
    );
    assert!(console.stop().unwrap().success());
    fixture.assert_equals_twin();
}

/// Runs the documented commands, with and without workers.
#[test]
#[ignore = "needs nats-server"]
fn documented_recovery_commands_work() {
    let top = tempfile::tempdir().unwrap();
    let dir = top.path().join("data");
    fs::create_dir(&dir).unwrap();
    large_log_dir(&dir, "t", 2, 1, 2);
    let (dir, properties) = (dir.display().to_string(), top.path().join("server.properties"));
    fs::write(&properties, format!("log.dirs={dir}\n")).unwrap();
    let nats = NatsRig::single().unwrap();
    let runner = Typist::new(top.path()).fill("/var/lib/kafka/data", &dir).fill("DIR…", &dir).fill("URL", &nats.url());
    let runner = runner.fill("/etc/kafka/server.properties", &properties.display().to_string());
    let mut runner = runner.fill("/var/lib/trimtab", &top.path().display().to_string());
    let keys = ["finisher", "worker"].map(|of| ["keys", "new", &format!("{of}.seed")].map(str::to_owned).to_vec());
    runner.types(&keys);
    for page in commands_for(Scenario::Recovery) {
        runner.types(&page);
    }
}
