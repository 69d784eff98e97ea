//! Worker reports that are inconsistent, untrusted or never completed. Their segments are verified locally instead.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest, Sha256};
use trimtab_bus::{Bus, Role};
use trimtab_events::{Body, Event, RecoveryReport, RecoverySegment, RecoveryWork, SegmentFound, SideFile, Trace};
use trimtab_recovery::{Control, Outcome, SegmentReport, Stop};
use trimtab_recovery_worker::{LogDirLane, RemoteOptions, build};
use trimtab_runtime::metrics::Metrics;
use trimtab_runtime::sign::Signer;
use trimtab_runtime::worker::{self, LoopOptions, Publisher, Worker};

use super::fixture::{Fixture, SMALL_SEGMENTS, offer_everything};
use crate::recovery::reference::crc32c;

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
        out: &'a Publisher,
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
    over: RemoteOptions,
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

/// Such reports are ignored: the segment waits for the heartbeat timeout and is then verified locally.
#[tokio::test(flavor = "multi_thread")]
async fn reports_with_an_untrusted_key_or_unknown_job_are_ignored() {
    let over = RemoteOptions { silence: Duration::from_millis(200), slots: 80, ahead: 80, ..offer_everything() };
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
    let over = RemoteOptions { silence: Duration::from_millis(300), slots: 80, ahead: 80, ..offer_everything() };
    let silent = |draft: &mut DraftReport<'_>, _: &Signer| {
        draft.report.state = RecoveryWork::Working;
        None
    };
    assert_eq!(recover_with_tampering(silent, over).await, 0);
}
