//! Measures a cleanup by `trimtab run --apply` with many console readers against the same cleanup with none. ZooKeeper
//! is real, and the mock broker trims immediately. Only the CPU limits the rate, so readers can slow down actions.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use axum::Router;
use axum::extract::{Path as UrlPath, State};
use axum::http::StatusCode;
use axum::routing::{get, post, put};
use serde_json::{Value, json};
use trimtab_tests::formats;
use trimtab_tests::pulsar::PulsarRig;
use zookeeper_client as zk;

use crate::Options;
use crate::console::{ConsoleProcess, HttpConnection};
use crate::measure;

/// Ledgers per topic. In 6 of 8 topics, all but the last are due.
const LEDGERS: usize = 4;
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(600);
/// The pages that each reader loads in turn.
const PAGES: [&str; 6] = ["/", "/plan?acts=true", "/acts", "/plan?acts=true&last=1", "/limits", "/api/v1/plan/items"];

/// The counters that all readers share.
#[derive(Default)]
struct ReaderStats {
    pages: AtomicU64,
    refused: AtomicU64,
    bytes: AtomicU64,
    micros: AtomicU64,
    slowest: AtomicU64,
    live: AtomicU64,
    stopped: AtomicBool,
}

/// Simulated console users. Each loads pages in turn and keeps the live action stream open, as a browser does.
pub(crate) struct Readers {
    stats: Arc<ReaderStats>,
    all: Vec<JoinHandle<()>>,
    started: Instant,
}

impl Readers {
    /// Starts `count` readers that pause for `think` between pages.
    pub(crate) fn start(address: SocketAddr, count: usize, think: Duration) -> Result<Readers> {
        let stats = Arc::new(ReaderStats::default());
        let mut all = Vec::new();
        for reader in 0..count {
            let own = stats.clone();
            all.push(std::thread::Builder::new().stack_size(256 * 1024).spawn(move || {
                // Stagger the readers.
                std::thread::sleep(think * u32::try_from(reader).unwrap_or(0) / u32::try_from(count).unwrap_or(1));
                // An error means that the console has exited.
                let _ = load_pages(address, reader, think, &own);
            })?);
            let own = stats.clone();
            all.push(std::thread::Builder::new().stack_size(256 * 1024).spawn(move || {
                let _ = follow_live_stream(address, &own);
            })?);
        }
        Ok(Readers { stats, all, started: Instant::now() })
    }

    /// Stops the readers and returns a summary of their requests.
    pub(crate) fn stop(self) -> String {
        self.stats.stopped.store(true, Ordering::Relaxed);
        let took = self.started.elapsed().as_secs_f64();
        for reader in self.all {
            let _ = reader.join();
        }
        let of = |what: &AtomicU64| what.load(Ordering::Relaxed) as f64;
        let ReaderStats { pages, refused, bytes, micros, slowest, live, .. } = &*self.stats;
        format!(
            "{:.0} pages/s of {:.0} KiB, {:.1} ms each, the slowest {:.0} ms, {:.0} not answered with 200; {:.0} KiB/s live",
            of(pages) / took,
            of(bytes) / of(pages) / 1024.0,
            of(micros) / of(pages) / 1e3,
            of(slowest) / 1e3,
            of(refused),
            of(live) / took / 1024.0
        )
    }
}

fn load_pages(address: SocketAddr, reader: usize, think: Duration, stats: &ReaderStats) -> Result<()> {
    let mut connection = HttpConnection::open(address)?;
    for page in PAGES.iter().cycle().skip(reader) {
        if stats.stopped.load(Ordering::Relaxed) {
            return Ok(());
        }
        let response = connection.get(page)?;
        let micros = u64::try_from(response.whole.as_micros()).unwrap_or(u64::MAX);
        stats.pages.fetch_add(1, Ordering::Relaxed);
        stats.bytes.fetch_add(response.body.len() as u64, Ordering::Relaxed);
        stats.micros.fetch_add(micros, Ordering::Relaxed);
        stats.slowest.fetch_max(micros, Ordering::Relaxed);
        if response.status != 200 {
            stats.refused.fetch_add(1, Ordering::Relaxed);
        }
        std::thread::sleep(think);
    }
    Ok(())
}

fn follow_live_stream(address: SocketAddr, stats: &ReaderStats) -> Result<()> {
    let mut connection = HttpConnection::open(address)?;
    connection.set_timeout(Duration::from_millis(200))?;
    connection.send_request("/live")?;
    while !stats.stopped.load(Ordering::Relaxed) {
        match connection.read_more()? {
            Some(0) => return Ok(()),
            bytes => _ = stats.live.fetch_add(bytes.unwrap_or(0) as u64, Ordering::Relaxed),
        }
    }
    Ok(())
}

/// Trims a topic as a broker does, by removing its first ledgers from the list.
async fn trim(
    State(client): State<zk::Client>,
    UrlPath((tenant, namespace, topic)): UrlPath<(String, String, String)>,
) -> StatusCode {
    let node = format!("/managed-ledgers/{tenant}/{namespace}/persistent/{topic}");
    let trimmed = async {
        let (list, stat) = client.get_data(&node).await?;
        client.set_data(&node, &formats::without_first(&list, LEDGERS - 1), Some(stat.version)).await
    };
    match trimmed.await {
        Ok(_) => StatusCode::NO_CONTENT,
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Starts a mock broker without connected clients and returns its address.
async fn start_mock_broker(zookeeper: &str) -> Result<SocketAddr> {
    let client = zk::Client::connect(zookeeper).await.context("connecting to ZooKeeper")?;
    let idle_stats = json!({ "publishers": [], "subscriptions": { "s": { "consumers": [] } } });
    let topic = "/admin/v2/persistent/{tenant}/{namespace}/{topic}";
    let router = Router::new()
        .route(&format!("{topic}/trim"), post(trim))
        .route(&format!("{topic}/stats"), get(async move || idle_stats.to_string()))
        .route(&format!("{topic}/unload"), put(async || StatusCode::NO_CONTENT))
        .with_state(client);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move { axum::serve(listener, router).await });
    Ok(address)
}

/// The measurements of one cleanup.
struct CleanupResult {
    actions_per_second: f64,
    cpu_per_action: Duration,
    readers_summary: String,
}

/// Actions per second from the first intent to the last outcome in the audit log. All `due` actions must have
/// succeeded.
fn action_rate(state: &Path, due: u64) -> Result<f64> {
    let text = std::fs::read_to_string(state.join("audit/executor.jsonl")).context("reading the audit log")?;
    let records = text.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    let of = |kind: &'static str| records.iter().filter(move |record| record["kind"] == kind);
    let at = |record: &Value| record["at_ms"].as_i64();
    let done = of("outcome").filter(|record| record["body"]["status"] == "done").count() as u64;
    ensure!(done == due, "{done} of {due} actions succeeded; see {}", state.display());
    let (first, last) = (of("intent").filter_map(at).min(), of("outcome").filter_map(at).max());
    let took = last.zip(first).map(|(last, first)| last - first).context("the audit log has no action")?;
    Ok(due as f64 * 1e3 / took as f64)
}

fn run_cleanup(args: &[&str], tenant: &str, due: u64, readers: Option<(usize, Duration)>) -> Result<CleanupResult> {
    let state = tempfile::tempdir().context("creating a temporary directory")?;
    let mut console = ConsoleProcess::start(&[args, &["--tenant", tenant]].concat(), state.path())?;
    let reading = readers.map(|(count, think)| Readers::start(console.address, count, think)).transpose()?;
    let (started, mut cpu) = (Instant::now(), Duration::ZERO);
    while console.process.is_running() {
        ensure!(started.elapsed() < CLEANUP_TIMEOUT, "the cleanup timed out; {}", console.process.tail());
        cpu = measure::cpu_of(console.process.pid()).unwrap_or(cpu).max(cpu);
        std::thread::sleep(Duration::from_millis(10));
    }
    let readers_summary = reading.map_or_else(|| "nobody reads".to_owned(), Readers::stop);
    let actions_per_second = action_rate(state.path(), due).with_context(|| console.process.tail())?;
    Ok(CleanupResult { actions_per_second, cpu_per_action: cpu / u32::try_from(due)?, readers_summary })
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let rounds = options.number("rounds", 4)?;
    let topics = options.number("topics", 8_000)? / 8 * 8;
    let readers = usize::try_from(options.number("readers", 100)?)?;
    let think = Duration::from_millis(options.number("think", 1_000)?);
    let rig = PulsarRig::builder().only_zookeeper().start()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let broker = runtime.block_on(start_mock_broker(&rig.zk()))?;
    let dir = tempfile::tempdir().context("creating a temporary directory")?;
    let config = dir.path().join("config.toml");
    std::fs::write(
        &config,
        "[limits]\nmetadata_rate = 0.0\nbroker_rate = 0.0\nbroker_concurrency = 64\nacts_at_once = 64\n\
         [caps]\nmax_acts = 1000000\nmax_share = 1.0\n",
    )?;
    let (from, admin, config) =
        (format!("zk://{}", rig.zk()), format!("http://{broker}"), config.display().to_string());
    let args = ["run", "--apply", "--from", &from, "--admin", &admin, "--config", &config];
    let mut client = rig.client()?;
    let (mut ratios, mut costs) = (Vec::new(), Vec::new());
    for round in 0..rounds {
        let mut rates = [(0.0, Duration::ZERO); 2];
        for turn in [round % 2, 1 - round % 2] {
            let tenant = format!("round{round}x{turn}");
            let first = 1 + (round * 2 + turn) * topics * LEDGERS as u64;
            client.run(&format!("fill {tenant} {topics} {LEDGERS} first={first}"))?;
            let reader_load = (turn == 1).then_some((readers, think));
            let result = run_cleanup(&args, &tenant, topics / 8 * 6, reader_load)?;
            println!(
                "  {:.0} acts/s, {:.2} ms of processor time each; {}",
                result.actions_per_second,
                result.cpu_per_action.as_secs_f64() * 1e3,
                result.readers_summary
            );
            rates[usize::try_from(turn)?] = (result.actions_per_second, result.cpu_per_action);
        }
        ratios.push(rates[1].0 / rates[0].0);
        costs.push(rates[1].1.as_secs_f64() / rates[0].1.as_secs_f64());
    }
    let what =
        format!("readers: acts/s with {readers} readers, {} ms between their pages, to without", think.as_millis());
    measure::ratio(&what, &ratios, "must be at least 0.8");
    measure::ratio("readers: processor time of the process for an act, the same", &costs, "for comparison");
    Ok(())
}
