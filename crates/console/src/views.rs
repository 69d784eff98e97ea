//! What pages and the read API show, gathered once for both.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Serialize;
use trimtab_bus::DeadLetter;
use trimtab_events::{Event, PlanItem, Proposed, Reason};
use uuid::Uuid;

use super::Console;
use super::index::{Filter, Index, Item, Page, Part, Sum};
use super::outcome_feed::Hearing;
use super::record::{Act, File, Recovery};
use trimtab_recovery_worker::Stand;
use trimtab_runtime::journal::{Record, RecordKind};
use trimtab_runtime::worker::Failure;
use trimtab_state::scans::Gate;

/// Items of one page of a list.
pub(super) const PAGE: usize = 100;
/// How far back scans are listed.
const SCANS_MS: i64 = 14 * 24 * 3600 * 1000;
/// Scans that are listed.
pub(super) const SCANS: usize = 30;
/// Records of one story.
const STORY: usize = 200;
/// Acts that an overview shows.
pub(super) const ACTS: usize = 12;
/// Dead letters that are listed.
const LETTERS: usize = 200;
/// How long overviews show the same of the store: a little longer than the record is looked at.
const STORED_AGAIN: std::time::Duration = std::time::Duration::from_millis(500);
/// How long the number of dead letters is taken to be the same.
const DEAD_AGAIN: std::time::Duration = std::time::Duration::from_secs(5);
/// Log dirs that are listed.
const DIRS: usize = 200;

/// What a part of a plan comes to.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct SumView {
    /// What it is about: a namespace, a verdict or a rule.
    pub(super) name: String,
    /// Items.
    pub(super) items: u64,
    /// Ledgers that would go.
    pub(super) ledgers: u64,
    /// Bytes that would go, one replica.
    pub(super) bytes: i64,
    /// Bytes that cursors hold.
    pub(super) held_bytes: i64,
}

impl PlanView {
    pub(super) fn of(index: &Index) -> PlanView {
        let sums = |sums: &[Sum]| sums.iter().cloned().map(SumView::from).collect();
        let (head, summary) = (&index.head, &index.summary);
        PlanView {
            id: index.scan.id,
            target: head.target.clone(),
            cluster: head.cluster.clone(),
            scope: head.scope.to_string(),
            now_ms: head.now_ms,
            expires_ms: head.expires_ms,
            complete: head.complete,
            problems: head.problems.clone(),
            warnings: index.notes.warnings.clone(),
            topics: head.totals.topics,
            seen_bytes: head.totals.bytes,
            unknown: head.totals.unknown,
            total: summary.total.clone().into(),
            namespaces: sums(&summary.namespaces),
            verdicts: sums(&summary.verdicts),
            reasons: sums(&summary.reasons),
        }
    }
}

impl From<Sum> for SumView {
    fn from(sum: Sum) -> SumView {
        SumView { name: sum.name, items: sum.items, ledgers: sum.ledgers, bytes: sum.bytes, held_bytes: sum.held }
    }
}

/// The newest plan.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct PlanView {
    /// Its id: what its decisions are under when it is approved.
    pub(super) id: Uuid,
    /// The configured target.
    pub(super) target: String,
    /// Identity of the cluster.
    pub(super) cluster: String,
    /// What was looked at.
    pub(super) scope: String,
    /// The moment that ages count from, milliseconds since 1970.
    pub(super) now_ms: i64,
    /// Not to be approved after, milliseconds since 1970.
    pub(super) expires_ms: i64,
    /// Whether everything could be read.
    pub(super) complete: bool,
    /// What could not be read, the first of it.
    pub(super) problems: Vec<String>,
    /// Rules, protections, exclusions and scopes that matched nothing.
    pub(super) warnings: Vec<String>,
    /// Topics seen.
    pub(super) topics: u64,
    /// Bytes of all closed ledgers seen, one replica.
    pub(super) seen_bytes: u64,
    /// Kept because something about them could not be learned.
    pub(super) unknown: u64,
    /// What carrying out all of it would do.
    pub(super) total: SumView,
    /// The namespaces that would give back most.
    pub(super) namespaces: Vec<SumView>,
    /// By verdict.
    pub(super) verdicts: Vec<SumView>,
    /// What would be carried out, by the rule that spoke first.
    pub(super) reasons: Vec<SumView>,
}

/// How things are.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct Overview {
    /// The configured target.
    pub(super) target: String,
    /// The newest plan, once there is one.
    pub(super) plan: Option<PlanView>,
    /// How looking goes.
    pub(super) looking: LookingView,
    /// The journals of the record.
    pub(super) record: Vec<File>,
    /// How it hears of what executors elsewhere do; absent where it does not listen.
    pub(super) hearing: Option<Hearing>,
    /// The scan that leads, or led last.
    pub(super) scan: Option<ScanView>,
    /// What a person has to look at.
    pub(super) attention: Attention,
    /// The last acts.
    pub(super) acts: Vec<ActView>,
}

/// What an overview shows besides the plan.
pub(super) struct Status {
    pub(super) looking: LookingView,
    pub(super) record: Vec<File>,
    pub(super) hearing: Option<Hearing>,
    pub(super) scan: Option<ScanView>,
    pub(super) attention: Attention,
    pub(super) acts: Vec<ActView>,
}

/// What an overview shows of the store and the bus.
#[derive(Debug, Clone)]
pub(super) struct Stored {
    attention: Attention,
    scan: Option<ScanView>,
}

/// What a person has to look at.
#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
pub(super) struct Attention {
    /// The last scan, or the last one of everything where changes are followed, is stopped: nothing is carried out before somebody confirms it.
    pub(super) stopped: bool,
    /// Subscribers announced to be acted on.
    pub(super) marked: u64,
    /// Events that were given up; absent where that could not be learned.
    pub(super) dead_letters: Option<u64>,
    /// Journals that cannot be believed.
    pub(super) damaged: u64,
}

/// How looking goes.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct LookingView {
    /// Whether this console looks by itself.
    pub(super) can_look: bool,
    /// Since when a look is under way, milliseconds since 1970.
    pub(super) since_ms: Option<i64>,
    /// Items found by it so far.
    pub(super) items: u64,
    /// Why the last one failed, if it did.
    pub(super) failed: Option<String>,
}

/// An act.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct ActView {
    /// When it began, milliseconds since 1970.
    pub(super) begun_ms: i64,
    /// When the last of it was recorded, milliseconds since 1970.
    pub(super) at_ms: i64,
    /// What was acted on.
    pub(super) subject: String,
    /// The decision.
    pub(super) decision: String,
    /// Its scan, or the plan's id.
    pub(super) scan: String,
    /// What was to be done.
    pub(super) verdict: String,
    /// `under way`, `done`, `pending`, `skipped` or `failed`.
    pub(super) status: String,
    /// Ledgers that are gone.
    pub(super) ledgers: u64,
    /// Bytes that are gone, one replica.
    pub(super) bytes: i64,
    /// Bytes that were to go.
    pub(super) predicted_bytes: i64,
    /// Trace id; empty when nothing is traced.
    pub(super) trace_id: String,
    /// Where the trace can be looked at.
    pub(super) trace_link: Option<String>,
    /// Who did it.
    pub(super) executor: String,
    /// What a person should know first.
    pub(super) why: String,
}

/// A page of acts, the newest first.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct ActsView {
    /// The acts.
    pub(super) acts: Vec<ActView>,
    /// `before` of the next page.
    pub(super) next: Option<String>,
}

/// An item of the plan in a list.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct ItemView {
    /// Its number in the plan.
    pub(super) id: i64,
    /// Canonical name.
    pub(super) subject: String,
    /// Tenant and namespace, a region, or a stream.
    pub(super) namespace: String,
    /// `topic`, `log`, `subscriber` or `ledger`.
    pub(super) kind: String,
    /// What is to be done.
    pub(super) verdict: String,
    /// Whether it is carried out when the plan is approved.
    pub(super) acts: bool,
    /// The rule that spoke first.
    pub(super) reason: String,
    /// What it says.
    pub(super) says: String,
    /// Ledgers that would go.
    pub(super) ledgers: u64,
    /// Bytes that would go, one replica.
    pub(super) bytes: i64,
    /// Bytes that a cursor holds.
    pub(super) held_bytes: i64,
    /// That cursor; empty where there is none.
    pub(super) holder: String,
    /// Somebody left it out of the plan.
    pub(super) left_out: bool,
}

impl From<Item> for ItemView {
    fn from(item: Item) -> ItemView {
        let Item { id, subject, namespace, kind, verdict, acts, reason, says, ledgers, bytes, held, holder, left_out } =
            item;
        let held_bytes = held;
        ItemView {
            id,
            subject,
            namespace,
            kind,
            verdict,
            acts,
            reason,
            says,
            ledgers,
            bytes,
            held_bytes,
            holder,
            left_out,
        }
    }
}

/// A page of the plan's list, the largest first.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct CandidatesView {
    /// The plan.
    pub(super) plan: Uuid,
    /// What the whole list comes to; not counting its text.
    pub(super) total: SumView,
    /// The items.
    pub(super) items: Vec<ItemView>,
    /// `before` of the page before.
    pub(super) previous: Option<String>,
    /// `after` of the next page.
    pub(super) next: Option<String>,
}

/// An item of the plan with its evidence.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct CandidateView {
    /// The plan.
    pub(super) plan: Uuid,
    /// In short.
    pub(super) item: ItemView,
    /// As it is in the plan's file: every rule's inputs, and the decision.
    pub(super) full: PlanItem,
    /// Who asked to leave it alone, if anybody.
    pub(super) protected_by: Option<String>,
}

/// A scan or an approved plan, and whether its decisions may be carried out.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct ScanView {
    /// Its id.
    pub(super) id: Uuid,
    /// `under way`, `open`, `stopped` or `confirmed`; `approved` for a plan; `finished` when nothing more of it can begin.
    pub(super) state: String,
    /// A plan that a person approved here, and no scan.
    pub(super) plan: bool,
    /// Why it is, or was, stopped.
    pub(super) stopped: Option<String>,
    /// Who confirmed or approved it.
    pub(super) by: Option<String>,
    /// Not everything could be read.
    pub(super) incomplete: bool,
    /// Shards read, and how many there are, while it is under way.
    pub(super) shards: Option<[u64; 2]>,
    /// What it proposes.
    pub(super) proposed: Proposed,
    /// Acts set aside for it.
    pub(super) used_acts: u64,
    /// Bytes set aside for it.
    pub(super) used_bytes: u64,
    /// Outcomes by status.
    pub(super) outcomes: BTreeMap<String, u64>,
    /// Bytes that are gone.
    pub(super) freed_bytes: i64,
}

/// A plan that somebody approved on this console, and how it goes.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct ApprovedView {
    /// The plan.
    pub(super) plan: Uuid,
    /// Who approved it.
    pub(super) by: String,
    /// When, milliseconds since 1970.
    pub(super) at_ms: i64,
    /// Decisions in it.
    pub(super) decisions: u64,
    /// What came of them: by status of their acts, and those that were not begun, by why.
    pub(super) came: BTreeMap<String, u64>,
    /// Bytes that are gone, one replica.
    pub(super) freed_bytes: i64,
    /// Nothing more of it is carried out.
    pub(super) ended: bool,
}

/// Limits, and the scans that are held against them.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct LimitsView {
    /// Acts of one scan.
    pub(super) max_acts: u64,
    /// Bytes freed by one scan.
    pub(super) max_bytes: u64,
    /// Share of the topics and bytes seen.
    pub(super) max_share: f64,
    /// How much fewer topics than before may be seen.
    pub(super) max_shrink: f64,
    /// Scans and approved plans, the newest first.
    pub(super) scans: Vec<ScanView>,
}

/// Subscribers in their grace period, and wishes to be left alone.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct MarksView {
    /// Announced to be acted on.
    pub(super) marks: Vec<MarkView>,
    /// Wishes to be left alone.
    pub(super) protections: Vec<ProtectionView>,
}

/// A subscriber in its grace period.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct MarkView {
    /// The subscriber.
    pub(super) subject: String,
    /// When it was announced, milliseconds since 1970.
    pub(super) marked_ms: i64,
    /// Not acted on before, milliseconds since 1970, where the record tells.
    pub(super) not_before_ms: Option<i64>,
    /// What was said.
    pub(super) says: String,
    /// Bytes that would go.
    pub(super) bytes: i64,
    /// Who asked to leave it alone, if anybody.
    pub(super) protected_by: Option<String>,
}

/// A wish to be left alone.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct ProtectionView {
    /// What is protected.
    pub(super) subject: String,
    /// Who asked.
    pub(super) by: String,
    /// Until when, milliseconds since 1970; for ever when absent.
    pub(super) until_ms: Option<i64>,
}

/// An event that was given up.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct LetterView {
    /// What it is known by.
    pub(super) id: String,
    /// The role that gave it up.
    pub(super) role: String,
    /// What it was about.
    pub(super) subject: String,
    /// Why.
    pub(super) why: String,
    /// How often it was tried.
    pub(super) tries: u64,
    /// When, milliseconds since 1970.
    pub(super) at_ms: i64,
}

impl From<DeadLetter> for LetterView {
    fn from(letter: DeadLetter) -> LetterView {
        let DeadLetter { id, role, why, tries, at_ms, event } = letter;
        let subject = Event::from_bytes(event.as_bytes()).map_or_else(|_| "(no event)".to_owned(), |e| e.subject);
        LetterView { id, role, subject, why, tries, at_ms }
    }
}

/// A recovery of a log dir: one that goes on, or what came of it.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct RecoveryView {
    /// The host.
    pub(super) host: String,
    /// The log dir.
    pub(super) log_dir: String,
    /// The run.
    pub(super) run: String,
    /// How it came out; `under way`, or `no word` when one that goes on has said nothing for ten seconds; empty while only partitions are
    /// recorded.
    pub(super) state: String,
    /// When that was recorded or last said, milliseconds since 1970.
    pub(super) at_ms: i64,
    /// Segments verified.
    pub(super) segments: u64,
    /// Bytes that are gone from the logs, and kept aside; absent where no record tells.
    pub(super) cut_bytes: Option<u64>,
    /// Partitions that were not clean, by state.
    pub(super) partitions: BTreeMap<String, u64>,
    /// The first error or warning.
    pub(super) why: String,
    /// What the run says of itself, where it tells it to this console.
    pub(super) progress: Option<ProgressView>,
}

/// What a run says of a log dir.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct ProgressView {
    /// How far it is.
    #[serde(flatten)]
    pub(super) stand: Stand,
    /// Seconds for which it has said nothing, where that is too long.
    pub(super) silent_s: Option<u64>,
}

impl From<Recovery> for RecoveryView {
    fn from(recovery: Recovery) -> RecoveryView {
        let Recovery { at_ms, run, host, log_dir, state, segments, cut_bytes, why, partitions, .. } = recovery;
        let cut_bytes = Some(cut_bytes);
        RecoveryView { host, log_dir, run, state, at_ms, segments, cut_bytes, partitions, why, progress: None }
    }
}

/// One step of a story.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct Step {
    /// When, milliseconds since 1970.
    pub(super) at_ms: i64,
    /// `seen`, `decided`, `approved`, `confirmed`, `stopped`, `intended`, `called`, `verified`, `freed`, `announced`, `protected`,
    /// `noted`, `undone` or `recovered`.
    pub(super) step: String,
    /// In a sentence.
    pub(super) says: String,
    /// Names and values.
    pub(super) facts: Vec<Fact>,
    /// Every rule that spoke, with what it looked at.
    pub(super) reasons: Vec<Reason>,
    /// The journal that says so, and the number of the record in it.
    pub(super) record: String,
}

/// A name and a value.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct Fact {
    /// The name.
    pub(super) name: String,
    /// The value, for a person.
    pub(super) value: String,
}

/// The story of one subject, decision, scan or trace.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct StoryView {
    /// What was asked for.
    pub(super) about: String,
    /// What it says, in order of time.
    pub(super) steps: Vec<Step>,
    /// Only the last records are told: there are more.
    pub(super) cut: bool,
    /// Trace ids, the newest last.
    pub(super) traces: Vec<TraceView>,
    /// The item about it in the newest plan.
    pub(super) item: Option<ItemView>,
}

/// A trace.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(super) struct TraceView {
    /// 32 hexadecimal digits.
    pub(super) id: String,
    /// Where it can be looked at, if that is configured.
    pub(super) link: Option<String>,
}

impl Console {
    /// Runs what blocks. Few at once: pages must not take the disk and the processors from who acts.
    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let _turn = self.turns.acquire().await.map_err(|e| Failure::new(trimtab_target_api::Class::Bug, e))?;
        let done = tokio::task::spawn_blocking(work).await;
        done.map_err(|e| Failure::new(trimtab_target_api::Class::Bug, e))?
    }

    /// Has the record read again, whole; how it is then is in its files.
    pub(super) async fn check_record(&self) -> Result<(), Failure> {
        let records = self.records.clone();
        self.blocking(move || {
            records.check();
            Ok(())
        })
        .await
    }

    pub(super) fn act_view(&self, act: Act) -> ActView {
        let trace_link = self.trace_link(&act.trace_id);
        let Act {
            begun_ms,
            at_ms,
            subject,
            decision,
            scan,
            verdict,
            status,
            ledgers,
            bytes,
            predicted,
            trace_id,
            executor,
            why,
            ..
        } = act;
        let predicted_bytes = predicted;
        ActView {
            begun_ms,
            at_ms,
            subject,
            decision,
            scan,
            verdict,
            status,
            ledgers,
            bytes,
            predicted_bytes,
            trace_id,
            trace_link,
            executor,
            why,
        }
    }

    fn trace_link(&self, trace_id: &str) -> Option<String> {
        let link = self.parts.trace_link.as_ref()?;
        // What is in the record came from outside: only what is a trace id goes into an address.
        let is = trace_id.len() == 32 && trace_id.bytes().all(|b| b.is_ascii_hexdigit());
        is.then(|| link.replace("{trace_id}", trace_id))
    }

    pub(super) fn looking(&self) -> LookingView {
        let state = self.looker.state();
        LookingView {
            can_look: self.looker.can_look(),
            since_ms: state.since_ms,
            items: state.items,
            failed: state.failed,
        }
    }

    pub(super) async fn overview(&self) -> Result<Overview, Failure> {
        let plan = self.looker.present().map(|index| PlanView::of(&index));
        let Status { looking, record, hearing, scan, attention, acts } = self.status().await?;
        let target = self.parts.target.clone();
        Ok(Overview { target, plan, looking, record, hearing, scan, attention, acts })
    }

    /// How things are, but for the plan.
    pub(super) async fn status(&self) -> Result<Status, Failure> {
        let (stored, newest) = futures::future::try_join(self.stored(), self.newest()).await?;
        let record = self.records.files();
        let damaged = record.iter().filter(|file| file.damaged.is_some()).count() as u64;
        let acts = newest.iter().take(ACTS).map(|act| self.act_view(act.clone())).collect();
        let attention = Attention { damaged, ..stored.attention };
        let hearing = self.hearing();
        Ok(Status { looking: self.looking(), record, hearing, scan: stored.scan, attention, acts })
    }

    /// What overviews show of the store and the bus. Whoever looks at the same time looks at the same: each reader's own look would be one
    /// more for who acts to wait for, or a request over the network.
    async fn stored(&self) -> Result<Stored, Failure> {
        let mut known = self.stored.lock().await;
        if let Some((at, stored)) = &*known
            && at.elapsed() < STORED_AGAIN
        {
            return stored.clone();
        }
        let stored = async {
            let stopped = self.parts.scans.stopped(&self.parts.target, true);
            let stored = futures::future::try_join3(stopped, self.leader(), self.parts.activity.marks());
            let (stored, dead_letters) = futures::future::join(stored, self.dead_letters()).await;
            let (stopped, scan, marks) = stored?;
            let attention = Attention { stopped, marked: marks.len() as u64, dead_letters, damaged: 0 };
            Ok(Stored { attention, scan })
        }
        .await;
        // A failure, too: whoever waits meanwhile does not wait for another.
        *known = Some((tokio::time::Instant::now(), stored.clone()));
        stored
    }

    /// Has the next overview look again: a person changed something, and is shown it.
    pub(super) async fn look_again(&self) {
        *self.stored.lock().await = None;
        *self.dead.lock().await = None;
    }

    async fn dead_letters(&self) -> Option<u64> {
        let mut known = self.dead.lock().await;
        if let Some((at, count)) = *known
            && at.elapsed() < DEAD_AGAIN
        {
            return count;
        }
        let count = self.parts.bus.dead(LETTERS).await.ok().map(|dead| dead.len() as u64);
        *known = Some((tokio::time::Instant::now(), count));
        count
    }

    /// The newest acts, one more than a page of them.
    async fn newest(&self) -> Result<Arc<[Act]>, Failure> {
        if let Some(acts) = self.records.known_newest() {
            return Ok(acts);
        }
        let records = self.records.clone();
        self.blocking(move || records.newest(PAGE + 1)).await
    }

    /// A page of acts, the newest first; before a place, where one is given.
    pub(super) async fn acts(&self, before: Option<(i64, i64)>) -> Result<ActsView, Failure> {
        let found = match before {
            None => self.newest().await?,
            Some(place) => {
                let records = self.records.clone();
                self.blocking(move || records.acts(Some(place), PAGE + 1)).await?.into()
            }
        };
        let shown = &found[..found.len().min(PAGE)];
        let next = shown.last().filter(|_| found.len() > PAGE).map(|act| format!("{}_{}", act.at_ms, act.id));
        Ok(ActsView { acts: shown.iter().map(|act| self.act_view(act.clone())).collect(), next })
    }

    pub(super) async fn candidates(
        &self,
        index: Arc<Index>,
        filter: Filter,
        part: Part,
    ) -> Result<CandidatesView, Failure> {
        self.blocking(move || {
            let Page { items, before, after } = index.page(&filter, part, PAGE)?;
            Ok(CandidatesView {
                plan: index.scan.id,
                total: index.sum(&filter)?.into(),
                items: items.into_iter().map(ItemView::from).collect(),
                previous: before.map(|mark| mark.to_string()),
                next: after.map(|mark| mark.to_string()),
            })
        })
        .await
    }

    pub(super) async fn candidate(&self, index: Arc<Index>, id: i64) -> Result<Option<CandidateView>, Failure> {
        let plan = index.scan.id;
        let Some((item, full)) = self.blocking(move || index.item(id)).await? else { return Ok(None) };
        let protected_by = self.protected_by(&item.subject).await?;
        Ok(Some(CandidateView { plan, item: item.into(), full, protected_by }))
    }

    async fn protected_by(&self, subject: &str) -> Result<Option<String>, Failure> {
        let wish = self.parts.activity.protects(subject, self.parts.clock.now_ms()).await?;
        Ok(wish.map(|wish| wish.by))
    }

    async fn gates(&self) -> Result<Vec<Gate>, Failure> {
        self.parts.scans.gates(self.parts.clock.now_ms() - SCANS_MS, SCANS).await
    }

    async fn leader(&self) -> Result<Option<ScanView>, Failure> {
        let Some(leader) = self.parts.scans.leader(&self.parts.target).await? else { return Ok(None) };
        let progress = if leader.ended { None } else { self.parts.scans.progress(leader.scan.id).await? };
        let shards = progress.as_ref().map(|progress| {
            let failed = progress.report.failed_shards.len() as u64 + progress.more_failed;
            [progress.report.shards + failed, u64::from(progress.shards)]
        });
        let gate = self.parts.scans.gate(leader.scan.id).await?;
        let mut view = match gate {
            Some(gate) => self.scan(&gate, &[]).await?,
            None => ScanView {
                id: leader.scan.id,
                state: "open".to_owned(),
                plan: false,
                stopped: None,
                by: None,
                incomplete: false,
                shards,
                proposed: progress.map(|progress| progress.report.proposed).unwrap_or_default(),
                used_acts: 0,
                used_bytes: 0,
                outcomes: BTreeMap::new(),
                freed_bytes: 0,
            },
        };
        if !leader.ended {
            "under way".clone_into(&mut view.state);
        }
        Ok(Some(view))
    }

    /// A scan, or one of the approved plans, as its gate has it.
    pub(super) async fn scan(&self, gate: &Gate, approved: &[ApprovedView]) -> Result<ScanView, Failure> {
        let id = gate.scan.id;
        let (budget, tally) =
            futures::future::try_join(self.parts.scans.budget(id), self.parts.scans.tally(id)).await?;
        let plan = approved.iter().find(|approved| approved.plan == id);
        let ended = plan.map_or(tally.outcomes() >= gate.proposed.acts, |plan| plan.ended);
        let state = match (gate.closed(), &gate.stopped, &gate.confirmed_by) {
            (Some(_), ..) => "stopped",
            _ if ended => "finished",
            (_, Some(_), Some(_)) if plan.is_none() => "confirmed",
            (.., Some(_)) => "approved",
            _ => "open",
        };
        let (outcomes, freed_bytes) =
            plan.map_or((tally.statuses, tally.bytes), |plan| (plan.came.clone(), plan.freed_bytes));
        Ok(ScanView {
            id,
            state: state.to_owned(),
            plan: plan.is_some(),
            stopped: gate.stopped.clone(),
            by: plan.map(|plan| plan.by.clone()).or_else(|| gate.confirmed_by.clone()),
            incomplete: gate.incomplete,
            shards: None,
            proposed: gate.proposed,
            used_acts: budget.acts,
            used_bytes: budget.bytes,
            outcomes,
            freed_bytes,
        })
    }

    pub(super) async fn limits(&self) -> Result<LimitsView, Failure> {
        let mut scans = Vec::new();
        let leader = self.leader().await?.filter(|scan| scan.state == "under way");
        let approved = self.approved(SCANS).await?;
        for gate in self.gates().await? {
            scans.push(self.scan(&gate, &approved).await?);
        }
        let caps = &self.parts.caps;
        Ok(LimitsView {
            max_acts: caps.max_acts,
            max_bytes: caps.max_bytes,
            max_share: caps.max_share,
            max_shrink: caps.max_shrink,
            scans: leader.into_iter().chain(scans).collect(),
        })
    }

    pub(super) async fn marks(&self) -> Result<MarksView, Failure> {
        let records = self.records.clone();
        let notices = self.blocking(move || records.last(RecordKind::Notice, 2_000)).await?;
        let mut protections = self.parts.activity.protections().await?;
        protections.sort_by(|a, b| a.subject.cmp(&b.subject));
        let lookup = trimtab_policy::StoredProtections::new(protections.clone());
        let lookup = lookup.map_err(|e| Failure::new(trimtab_target_api::Class::Bug, e))?;
        let now = self.parts.clock.now_ms();
        let mut marks = Vec::new();
        for mark in self.parts.activity.marks().await? {
            let notice = notices.iter().rev().find(|(record, _)| record.subject == mark.subject);
            let of = |name: &str| notice.map_or(&serde_json::Value::Null, |(record, _)| &record.body[name]);
            let wish = lookup.find(&mark.subject, now);
            marks.push(MarkView {
                not_before_ms: of("not_before_ms").as_i64(),
                says: of("says").as_str().unwrap_or_default().to_owned(),
                bytes: of("bytes").as_i64().unwrap_or(0),
                protected_by: wish.map(|wish| wish.by.clone()),
                marked_ms: mark.marked_ms,
                subject: mark.subject,
            });
        }
        marks.sort_by_key(|mark| (mark.not_before_ms, mark.marked_ms));
        let protections = protections.into_iter().map(|wish| ProtectionView {
            subject: wish.subject,
            by: wish.by,
            until_ms: wish.until_ms,
        });
        Ok(MarksView { marks, protections: protections.collect() })
    }

    pub(super) async fn letters(&self) -> Result<Vec<LetterView>, Failure> {
        let mut letters: Vec<LetterView> =
            self.parts.bus.dead(LETTERS).await?.into_iter().map(LetterView::from).collect();
        letters.reverse();
        Ok(letters)
    }

    pub(super) async fn recoveries(&self) -> Result<Vec<RecoveryView>, Failure> {
        let records = self.records.clone();
        let found = self.blocking(move || records.recoveries(DIRS)).await?;
        let mut recorded: Vec<RecoveryView> = found.into_iter().map(RecoveryView::from).collect();
        let mut all = Vec::new();
        // What is recorded of a run is said of it; how far it came before is told beside it.
        for going in self.recovering().await? {
            let same = |one: &&mut RecoveryView| one.run == going.run && one.log_dir == going.log_dir;
            match recorded.iter_mut().find(same) {
                Some(known) if !known.state.is_empty() => known.progress = going.progress,
                _ => all.push(going),
            }
        }
        recorded.retain(|known| all.iter().all(|going| going.run != known.run || going.log_dir != known.log_dir));
        all.extend(recorded);
        Ok(all)
    }

    pub(super) async fn story(&self, about: &str) -> Result<StoryView, Failure> {
        let (records, what, index) = (self.records.clone(), about.to_owned(), self.looker.present());
        let (found, cut, item) = self
            .blocking(move || {
                let mut found = records.story(&what, STORY + 1)?;
                let cut = found.len() > STORY;
                if cut {
                    found.remove(0);
                }
                // Who let it happen is recorded under the scan, or the plan, that decisions come from.
                let mut scans: Vec<String> =
                    found.iter().filter_map(|(record, _)| super::story::scan_of(record)).collect();
                scans.sort();
                scans.dedup();
                for scan in scans.iter().filter(|scan| **scan != what) {
                    let more = records.story(scan, 50)?;
                    let allowed = [RecordKind::Approve, RecordKind::Confirm, RecordKind::Stop];
                    found.extend(more.into_iter().filter(|(record, _)| allowed.contains(&record.kind)));
                }
                let item = match &index {
                    Some(index) => match index.about(&what)? {
                        Some(id) => index.item(id)?.map(|(item, _)| ItemView::from(item)),
                        None => None,
                    },
                    None => None,
                };
                Ok((found, cut, item))
            })
            .await?;
        let mut traces: Vec<TraceView> = Vec::new();
        for (Record { trace_id, .. }, _) in &found {
            if !trace_id.is_empty() && traces.iter().all(|trace| trace.id != *trace_id) {
                traces.push(TraceView { id: trace_id.clone(), link: self.trace_link(trace_id) });
            }
        }
        let steps = super::story::timeline(&found);
        Ok(StoryView { about: about.to_owned(), steps, cut, traces, item })
    }
}
