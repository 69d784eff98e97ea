//! A cleanup by `trimtab run --apply` while many people look at its console, against the same cleanup while nobody does. ZooKeeper is real;
//! the broker is played by this program, and trims at once. Nothing is limited but by the processors, so who reads can slow down who acts.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use axum::Router;
use axum::extract::{Path as Of, State};
use axum::http::StatusCode;
use axum::routing::{get, post, put};
use serde_json::{Value, json};
use trimtab_tests::formats;
use trimtab_tests::pulsar::PulsarRig;
use zookeeper_client as zk;

use crate::Options;
use crate::console::{Browser, Served};
use crate::measure;

/// Ledgers of each topic, all but the last of which are due in six topics of eight.
const LEDGERS: usize = 4;
/// No cleanup takes so long.
const PATIENCE: Duration = Duration::from_secs(600);
/// What a reader looks at, one after the other.
const PAGES: [&str; 6] = ["/", "/plan?acts=true", "/acts", "/plan?acts=true&last=1", "/limits", "/api/v1/plan/items"];

/// What readers have seen.
#[derive(Default)]
struct Seen {
    pages: AtomicU64,
    refused: AtomicU64,
    bytes: AtomicU64,
    micros: AtomicU64,
    slowest: AtomicU64,
    live: AtomicU64,
    ended: AtomicBool,
}

/// People who look at the console: each loads one page after the other, and has the live stream of acts open meanwhile, as browsers do.
pub(crate) struct Readers {
    seen: Arc<Seen>,
    all: Vec<JoinHandle<()>>,
    begun: Instant,
}

impl Readers {
    /// So many, who think so long before the next page.
    pub(crate) fn start(address: SocketAddr, count: usize, think: Duration) -> Result<Readers> {
        let seen = Arc::new(Seen::default());
        let mut all = Vec::new();
        for reader in 0..count {
            let own = seen.clone();
            all.push(std::thread::Builder::new().stack_size(256 * 1024).spawn(move || {
                // Not all in the same moment.
                std::thread::sleep(think * u32::try_from(reader).unwrap_or(0) / u32::try_from(count).unwrap_or(1));
                // A console that has ended has no more readers.
                let _ = read(address, reader, think, &own);
            })?);
            let own = seen.clone();
            all.push(std::thread::Builder::new().stack_size(256 * 1024).spawn(move || {
                let _ = watch(address, &own);
            })?);
        }
        Ok(Readers { seen, all, begun: Instant::now() })
    }

    /// Ends them; what they saw.
    pub(crate) fn stop(self) -> String {
        self.seen.ended.store(true, Ordering::Relaxed);
        let took = self.begun.elapsed().as_secs_f64();
        for reader in self.all {
            let _ = reader.join();
        }
        let of = |what: &AtomicU64| what.load(Ordering::Relaxed) as f64;
        let Seen { pages, refused, bytes, micros, slowest, live, .. } = &*self.seen;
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

fn read(address: SocketAddr, reader: usize, think: Duration, seen: &Seen) -> Result<()> {
    let mut browser = Browser::open(address)?;
    for page in PAGES.iter().cycle().skip(reader) {
        if seen.ended.load(Ordering::Relaxed) {
            return Ok(());
        }
        let got = browser.get(page)?;
        let micros = u64::try_from(got.whole.as_micros()).unwrap_or(u64::MAX);
        seen.pages.fetch_add(1, Ordering::Relaxed);
        seen.bytes.fetch_add(got.body.len() as u64, Ordering::Relaxed);
        seen.micros.fetch_add(micros, Ordering::Relaxed);
        seen.slowest.fetch_max(micros, Ordering::Relaxed);
        if got.status != 200 {
            seen.refused.fetch_add(1, Ordering::Relaxed);
        }
        std::thread::sleep(think);
    }
    Ok(())
}

fn watch(address: SocketAddr, seen: &Seen) -> Result<()> {
    let mut browser = Browser::open(address)?;
    browser.wait_at_most(Duration::from_millis(200))?;
    browser.ask("/live")?;
    while !seen.ended.load(Ordering::Relaxed) {
        match browser.more()? {
            Some(0) => return Ok(()),
            bytes => _ = seen.live.fetch_add(bytes.unwrap_or(0) as u64, Ordering::Relaxed),
        }
    }
    Ok(())
}

/// Trims a topic as a broker does: its first ledgers leave the list.
async fn trim(
    State(client): State<zk::Client>,
    Of((tenant, namespace, topic)): Of<(String, String, String)>,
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

/// A broker on which nobody is connected; its address.
async fn broker(zookeeper: &str) -> Result<SocketAddr> {
    let client = zk::Client::connect(zookeeper).await.context("connecting to ZooKeeper")?;
    let nobody = json!({ "publishers": [], "subscriptions": { "s": { "consumers": [] } } });
    let topic = "/admin/v2/persistent/{tenant}/{namespace}/{topic}";
    let router = Router::new()
        .route(&format!("{topic}/trim"), post(trim))
        .route(&format!("{topic}/stats"), get(async move || nobody.to_string()))
        .route(&format!("{topic}/unload"), put(async || StatusCode::NO_CONTENT))
        .with_state(client);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move { axum::serve(listener, router).await });
    Ok(address)
}

/// What one cleanup came to.
struct Cleaned {
    acts_a_second: f64,
    cpu_an_act: Duration,
    read: String,
}

/// Acts between the first that was begun and the last that ended, by the record; all must have freed what they were to free.
fn rate(state: &Path, due: u64) -> Result<f64> {
    let text = std::fs::read_to_string(state.join("audit/executor.jsonl")).context("reading the record")?;
    let records = text.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    let of = |kind: &'static str| records.iter().filter(move |record| record["kind"] == kind);
    let at = |record: &Value| record["at_ms"].as_i64();
    let done = of("outcome").filter(|record| record["body"]["status"] == "done").count() as u64;
    ensure!(done == due, "{done} of {due} acts were done; see {}", state.display());
    let (first, last) = (of("intent").filter_map(at).min(), of("outcome").filter_map(at).max());
    let took = last.zip(first).map(|(last, first)| last - first).context("nothing was done")?;
    Ok(due as f64 * 1e3 / took as f64)
}

fn cleanup(args: &[&str], tenant: &str, due: u64, readers: Option<(usize, Duration)>) -> Result<Cleaned> {
    let state = tempfile::tempdir().context("making a folder")?;
    let mut served = Served::start(&[args, &["--tenant", tenant]].concat(), state.path())?;
    let reading = readers.map(|(count, think)| Readers::start(served.address, count, think)).transpose()?;
    let (begun, mut cpu) = (Instant::now(), Duration::ZERO);
    while served.process.runs() {
        ensure!(begun.elapsed() < PATIENCE, "stuck; {}", served.process.tail());
        cpu = measure::cpu_of(served.process.pid()).unwrap_or(cpu).max(cpu);
        std::thread::sleep(Duration::from_millis(10));
    }
    let read = reading.map_or_else(|| "nobody reads".to_owned(), Readers::stop);
    let acts_a_second = rate(state.path(), due).with_context(|| served.process.tail())?;
    Ok(Cleaned { acts_a_second, cpu_an_act: cpu / u32::try_from(due)?, read })
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let rounds = options.number("rounds", 4)?;
    let topics = options.number("topics", 8_000)? / 8 * 8;
    let readers = usize::try_from(options.number("readers", 100)?)?;
    let think = Duration::from_millis(options.number("think", 1_000)?);
    let rig = PulsarRig::builder().null_metadata().start()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let broker = runtime.block_on(broker(&rig.zk()))?;
    let folder = tempfile::tempdir().context("making a folder")?;
    let config = folder.path().join("config.toml");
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
            let who = (turn == 1).then_some((readers, think));
            let cleaned = cleanup(&args, &tenant, topics / 8 * 6, who)?;
            println!(
                "  {:.0} acts/s, {:.2} ms of processor time each; {}",
                cleaned.acts_a_second,
                cleaned.cpu_an_act.as_secs_f64() * 1e3,
                cleaned.read
            );
            rates[usize::try_from(turn)?] = (cleaned.acts_a_second, cleaned.cpu_an_act);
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
