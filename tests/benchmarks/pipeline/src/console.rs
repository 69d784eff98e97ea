//! Measures the console with a plan of 100,000 items: page latency against a static file from the same server, the cost
//! of a list's last page against its first, and whether memory grows with the plan, with paging or with concurrent
//! readers.
//!
//! The static file is the console's style sheet. It is smaller than the pages, which favours the baseline.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use trimtab_tests::ports::Port;
use trimtab_tests::process::{Process, Spec};

use crate::measure::{self, mib};
use crate::readers::Readers;
use crate::snapshot_file::Due;
use crate::{Options, paint, snapshot_file};

/// The time limit for building a plan or loading a page.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The number of pages at each end of a list whose median time is reported.
const SAMPLE_PAGES: usize = 50;

/// A keep-alive connection to the console, like a browser's.
pub(crate) struct HttpConnection {
    stream: TcpStream,
    received: Vec<u8>,
}

/// A response and its timing.
pub(crate) struct TimedResponse {
    /// The time to the first byte.
    pub(crate) first: Duration,
    /// The time to the last byte.
    pub(crate) whole: Duration,
    pub(crate) status: u16,
    pub(crate) body: String,
}

impl HttpConnection {
    pub(crate) fn open(address: SocketAddr) -> Result<HttpConnection> {
        let stream = TcpStream::connect_timeout(&address, Duration::from_secs(10)).context("connecting")?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_nodelay(true)?;
        Ok(HttpConnection { stream, received: Vec::new() })
    }

    pub(crate) fn send_request(&mut self, path: &str) -> Result<()> {
        let host = self.stream.peer_addr()?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n");
        self.stream.write_all(request.as_bytes()).with_context(|| format!("requesting {path}"))
    }

    pub(crate) fn set_timeout(&self, timeout: Duration) -> Result<()> {
        Ok(self.stream.set_read_timeout(Some(timeout))?)
    }

    /// Reads more of a streaming response. Returns the number of bytes, 0 at its end, or `None` on timeout.
    pub(crate) fn read_more(&mut self) -> Result<Option<usize>> {
        let mut buffer = [0; 16 * 1024];
        match self.stream.read(&mut buffer) {
            Ok(read) => Ok(Some(read)),
            Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => Ok(None),
            Err(e) => Err(e.into()),
        }
    }

    pub(crate) fn get(&mut self, path: &str) -> Result<TimedResponse> {
        self.get_since(Instant::now(), path)
    }

    fn get_since(&mut self, started: Instant, path: &str) -> Result<TimedResponse> {
        self.send_request(path)?;
        self.received.clear();
        let mut buffer = [0; 64 * 1024];
        let (mut first, mut end) = (None, None);
        loop {
            let read = self.stream.read(&mut buffer).with_context(|| format!("reading {path}"))?;
            ensure!(read > 0, "{path}: the connection ended");
            first.get_or_insert_with(|| started.elapsed());
            self.received.extend_from_slice(&buffer[..read]);
            if end.is_none() {
                end = self.body_range()?;
            }
            if end.is_some_and(|(_, end)| self.received.len() >= end) {
                break;
            }
        }
        let whole = started.elapsed();
        let (head, end) = end.unwrap_or_default();
        let status = std::str::from_utf8(&self.received[9..12])?.parse()?;
        let body = String::from_utf8(self.received[head..end].to_vec())?;
        Ok(TimedResponse { first: first.unwrap_or(whole), whole, status, body })
    }

    /// The start and end of the response body, once the headers have arrived.
    fn body_range(&self) -> Result<Option<(usize, usize)>> {
        let Some(head) = self.received.windows(4).position(|four| four == b"\r\n\r\n") else { return Ok(None) };
        let text = std::str::from_utf8(&self.received[..head])?.to_ascii_lowercase();
        let length = text
            .lines()
            .find_map(|line| line.strip_prefix("content-length:"))
            .context("the response has no content-length")?;
        let head = head + 4;
        Ok(Some((head, head + length.trim().parse::<usize>()?)))
    }

    fn json(&mut self, path: &str) -> Result<Value> {
        let response = self.get(path)?;
        ensure!(response.status == 200, "{path}: {} {}", response.status, response.body);
        Ok(serde_json::from_str(&response.body)?)
    }
}

/// A `trimtab` process that serves the console.
pub(crate) struct ConsoleProcess {
    pub(crate) process: Process,
    pub(crate) address: SocketAddr,
    _port: Port,
}

impl ConsoleProcess {
    pub(crate) fn start(args: &[&str], state: &Path) -> Result<ConsoleProcess> {
        let port = Port::take()?;
        let address = SocketAddr::from(([127, 0, 0, 1], port.number()));
        let own = ["--http".to_owned(), address.to_string(), "--state-dir".to_owned(), state.display().to_string()];
        let mut process = Process::start(&Spec {
            name: "trimtab".to_owned(),
            program: measure::trimtab()?,
            args: args.iter().map(|arg| (*arg).to_owned()).chain(own).collect(),
            env: Vec::new(),
            folder: state.to_owned(),
            log: state.join("trimtab.log"),
        })?;
        process.wait_until(|| TcpStream::connect(address).is_ok())?;
        Ok(ConsoleProcess { process, address, _port: port })
    }

    /// Returns the peak resident memory in bytes since the previous call.
    fn peak(&self) -> Result<u64> {
        let folder = PathBuf::from(format!("/proc/{}", self.process.pid()));
        let status = std::fs::read_to_string(folder.join("status"))?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
        std::fs::write(folder.join("clear_refs"), "5").context("resetting the peak resident memory")?;
        Ok(peak.trim().trim_end_matches(" kB").parse::<u64>()? * 1024)
    }
}

/// Requests `page` and the static `file` alternately. Returns the ratios of their median times to the first and last
/// byte.
fn compare_with_static(
    address: SocketAddr,
    file: &str,
    page: &str,
    loads: u64,
    mode: RequestMode,
) -> Result<(f64, f64)> {
    let mut kept = HttpConnection::open(address)?;
    let (mut ours, mut peers) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for load in 0..loads {
        let turns = if load % 2 == 0 { [true, false] } else { [false, true] };
        for own in turns {
            let path = if own { page } else { file };
            let response = match mode {
                RequestMode::Kept => kept.get(path)?,
                RequestMode::Fresh(pause) => {
                    std::thread::sleep(pause);
                    let started = Instant::now();
                    HttpConnection::open(address)?.get_since(started, path)?
                }
            };
            ensure!(response.status == 200, "{path}: {} {}", response.status, response.body);
            let into = if own { &mut ours } else { &mut peers };
            into[0].push(response.first.as_secs_f64() * 1e3);
            into[1].push(response.whole.as_secs_f64() * 1e3);
        }
    }
    let [first, whole] = [0, 1].map(|which| (measure::median(&ours[which]), measure::median(&peers[which])));
    println!(
        "  {page}, {mode:?}: first byte {:.3} ms, whole {:.3} ms; static {:.3} and {:.3} ms",
        first.0, whole.0, first.1, whole.1
    );
    Ok((first.0 / first.1, whole.0 / whole.1))
}

/// How pages are requested.
#[derive(Debug, Clone, Copy)]
enum RequestMode {
    /// Sequentially on one connection.
    Kept,
    /// On a new connection each, after a pause.
    Fresh(Duration),
}

/// Follows `next` from the first page to the last. Returns the time of each page in milliseconds and the number of
/// items.
fn page_through(connection: &mut HttpConnection, list: &str) -> Result<(Vec<f64>, usize)> {
    let (mut times, mut items, mut after) = (Vec::new(), 0, String::new());
    loop {
        let separator = if list.contains('?') { '&' } else { '?' };
        let query = if after.is_empty() { String::new() } else { format!("{separator}after={after}") };
        let response = connection.get(&format!("{list}{query}"))?;
        ensure!(response.status == 200, "{list}{query}: {} {}", response.status, response.body);
        times.push(response.whole.as_secs_f64() * 1e3);
        let page: Value = serde_json::from_str(&response.body)?;
        items += page["items"].as_array().context("items")?.len();
        match page["next"].as_str() {
            Some(next) => next.clone_into(&mut after),
            None => return Ok((times, items)),
        }
    }
}

/// The median time of `loads` requests for one page, in milliseconds.
fn median_load_time(connection: &mut HttpConnection, path: &str, loads: u64) -> Result<f64> {
    let mut times = Vec::new();
    for _ in 0..loads {
        let response = connection.get(path)?;
        ensure!(response.status == 200, "{path}: {} {}", response.status, response.body);
        times.push(response.whole.as_secs_f64() * 1e3);
    }
    Ok(measure::median(&times))
}

/// The labels and paths of the filtered lists to measure.
fn filtered_lists(connection: &mut HttpConnection) -> Result<Vec<(&'static str, String)>> {
    let plan = connection.json("/api/v1/plan")?;
    let name = |of: &str| plan[of][0]["name"].as_str().map(str::to_owned).with_context(|| format!("no {of}"));
    let (namespace, verdict, reason) = (name("namespaces")?, name("verdicts")?, name("reasons")?);
    let namespace = namespace.replace('/', "%2F");
    Ok(vec![
        ("everything", "/api/v1/plan/items".to_owned()),
        ("what acts", "/api/v1/plan/items?acts=true".to_owned()),
        ("a verdict", format!("/api/v1/plan/items?verdict={verdict}")),
        ("a reason", format!("/api/v1/plan/items?reason={reason}")),
        ("a reason that acts, one verdict", format!("/api/v1/plan/items?acts=true&verdict={verdict}&reason={reason}")),
        ("a namespace", format!("/api/v1/plan/items?namespace={namespace}")),
        ("a namespace, what acts", format!("/api/v1/plan/items?acts=true&namespace={namespace}")),
        ("a verdict that does not act: nothing", format!("/api/v1/plan/items?acts=false&verdict={verdict}")),
        ("a name's part that nothing has", "/api/v1/plan/items?text=nothing-is-called-so".to_owned()),
    ])
}

/// The measurements for one plan size.
struct Measurements {
    /// Peak memory while building the plan, loading pages, paging and serving readers.
    peaks: [u64; 4],
    /// The median times of the first and last page of each list.
    pages: BTreeMap<&'static str, (f64, f64)>,
    /// The median times of the first and last pages when paging through all items.
    page_through: (f64, f64),
    /// The ratios of page to static file (first byte, last byte), by page and request mode.
    loads: BTreeMap<String, Vec<(f64, f64)>>,
    /// The ratios of first contentful paint, page to static copy.
    painted: BTreeMap<&'static str, Vec<f64>>,
}

fn measure_size(options: &Options, items: u64, folder: &Path) -> Result<Measurements> {
    let (rounds, loads) = (options.number("rounds", 5)?, options.number("loads", 200)?);
    let file = folder.join(format!("bench-due-{items}.jsonl.gz"));
    snapshot_file::write_if_missing(&file, |file| snapshot_file::write(file, items, Due::All))?;
    let state = tempfile::tempdir().context("creating a temporary directory")?;
    let file = file.display().to_string();
    let started = Instant::now();
    let mut console = ConsoleProcess::start(&["console", "--snapshot", &file], state.path())?;
    let address = console.address;
    let has_plan = || {
        HttpConnection::open(address)
            .and_then(|mut b| b.get("/api/v1/plan"))
            .is_ok_and(|response| response.status == 200)
    };
    console.process.wait_until(has_plan)?;
    let mut connection = HttpConnection::open(address)?;
    let plan = connection.json("/api/v1/plan")?;
    ensure!(plan["total"]["items"].as_u64() == Some(items), "expected {items} items with an action: {}", plan["total"]);
    println!("{items} items that act; the plan is there after {:.1} s", started.elapsed().as_secs_f64());
    let making = console.peak()?;

    let page = connection.get("/")?.body;
    let sheet = page.split("href=\"").find(|part| part.starts_with("/static/")).context("no style sheet")?;
    let sheet = sheet.split('"').next().unwrap_or_default().to_owned();
    let (overview, list) = (page.len(), connection.get("/plan?acts=true")?.body.len());
    println!("  overview {overview} bytes, list {list}, style sheet {}", connection.get(&sheet)?.body.len());
    let mut all: BTreeMap<String, Vec<(f64, f64)>> = BTreeMap::new();
    let quiet = Duration::from_secs(1);
    for round in 0..rounds {
        for (page, name) in [("/", "overview"), ("/plan?acts=true", "list")] {
            let ways = [
                ("kept", RequestMode::Kept, loads),
                ("fresh", RequestMode::Fresh(Duration::ZERO), loads),
                ("rare", RequestMode::Fresh(quiet), 10),
            ];
            for (way, mode, loads) in ways {
                // The pause makes this mode slow, so it runs only in the first 3 rounds.
                if way != "rare" || round < 3 {
                    all.entry(format!("{name}, {way}"))
                        .or_default()
                        .push(compare_with_static(address, &sheet, page, loads, mode)?);
                }
            }
        }
    }
    let loading = console.peak()?;
    let mut painted = BTreeMap::new();
    if options.number("browser", 1)? == 1 {
        for page in ["/", "/plan?acts=true"] {
            painted.insert(page, paint::measure_first_paint(address, page, rounds, 15)?);
        }
        console.peak()?;
    }

    let mut firsts = Vec::new();
    let mut lasts = Vec::new();
    for _ in 0..rounds.min(3) {
        let (times, seen) = page_through(&mut connection, "/api/v1/plan/items?acts=true")?;
        ensure!(seen as u64 == items, "{seen} of {items} items");
        let sample = SAMPLE_PAGES.min(times.len() / 2);
        firsts.push(measure::median(&times[..sample]));
        lasts.push(measure::median(&times[times.len() - sample..]));
    }
    let mut pages = BTreeMap::new();
    for (what, list) in filtered_lists(&mut connection)? {
        let separator = if list.contains('?') { '&' } else { '?' };
        let (first, last) = (
            median_load_time(&mut connection, &list, loads)?,
            median_load_time(&mut connection, &format!("{list}{separator}last=1"), loads)?,
        );
        println!("  {what}: first page {first:.3} ms, last {last:.3} ms");
        pages.insert(what, (first, last));
    }
    let paging = console.peak()?;

    let readers = usize::try_from(options.number("readers", 100)?)?;
    let reader_pool = Readers::start(address, readers, Duration::from_millis(200))?;
    std::thread::sleep(Duration::from_secs(15));
    println!("  {readers} readers: {}", reader_pool.stop());
    let reading = console.peak()?;
    let peaks = [making, loading, paging, reading];
    let files: u64 = std::fs::read_dir(state.path().join("console"))?
        .filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len()))
        .sum();
    println!(
        "  peaks: making the plan {:.1} MiB, loads {:.1}, paging {:.1}, {readers} readers {:.1}; on disk {:.0} MiB",
        mib(making),
        mib(loading),
        mib(paging),
        mib(reading),
        mib(files)
    );
    Ok(Measurements {
        peaks,
        pages,
        page_through: (measure::median(&firsts), measure::median(&lasts)),
        loads: all,
        painted,
    })
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let sizes = [options.number("small", 10_000)?, options.number("large", 100_000)?];
    let scratch = tempfile::tempdir().context("creating a temporary directory")?;
    let folder = options.text("folder").map_or_else(|| scratch.path().to_owned(), PathBuf::from);
    let small = measure_size(options, sizes[0], &folder)?;
    let large = measure_size(options, sizes[1], &folder)?;
    for (page, ratios) in &large.painted {
        let what = format!("console: {page} in a browser, first content to that of a static copy");
        measure::ratio(&what, ratios, "must be at most 2");
    }
    for (what, ratios) in &large.loads {
        let of = |which: fn(&(f64, f64)) -> f64| ratios.iter().map(which).collect::<Vec<f64>>();
        measure::ratio(
            &format!("console: {what}, first byte to the static file's"),
            &of(|ratio| ratio.0),
            "must be at most 2",
        );
        measure::ratio(
            &format!("console: {what}, whole page to the static file"),
            &of(|ratio| ratio.1),
            "must be at most 2",
        );
    }
    let (first, last) = large.page_through;
    println!(
        "  from page to page: {first:.3} ms at the beginning, {last:.3} ms at the end; small {:.3} and {:.3}",
        small.page_through.0, small.page_through.1
    );
    measure::ratio("console: last pages to first ones, one after the other", &[last / first], "must be 1");
    measure::ratio(
        &format!("console: pages of {} to those of {}", sizes[1], sizes[0]),
        &[first / small.page_through.0],
        "must be 1",
    );
    for (what, (first, last)) in &large.pages {
        measure::ratio(&format!("console: {what}, last page to first"), &[last / first], "must be 1");
        if let Some((peer, peer_last)) = small.pages.get(what) {
            let more = [first / peer, last / peer_last];
            measure::ratio(
                &format!("console: {what}, {} to {}, first and last page", sizes[1], sizes[0]),
                &more,
                "must be 1",
            );
        }
    }
    for (which, what) in ["making the plan", "loading pages", "paging through all", "with readers"].iter().enumerate() {
        let (more, less) = (large.peaks[which], small.peaks[which]);
        measure::ratio(
            &format!("console: peak memory {what}, {} to {}", sizes[1], sizes[0]),
            &[more as f64 / less as f64],
            "flat",
        );
        println!(
            "FIGURE console: peak memory {what}: {:.1} MiB; {:.0} bytes for each further item",
            mib(more),
            (more as f64 - less as f64) / (sizes[1] - sizes[0]) as f64
        );
    }
    Ok(())
}
