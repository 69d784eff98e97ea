//! The console over a plan of 100,000 items: how soon a page is there against a static file of the same server, whether the last page of a
//! list costs what the first one does, and whether memory grows with the plan, with who pages through it, or with who reads at once.
//!
//! The static file is the console's own style sheet. It is smaller than the pages that are held against it, so the peer has the advantage.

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

/// No plan takes so long to make, and no page.
const PATIENCE: Duration = Duration::from_secs(300);
/// Pages whose times are told together.
const SOME: usize = 50;

/// A connection to the console that is kept open, as a browser keeps it.
pub(crate) struct Browser {
    stream: TcpStream,
    got: Vec<u8>,
}

/// What came of one request.
pub(crate) struct Got {
    /// Until the first byte.
    pub(crate) first: Duration,
    /// Until the last one.
    pub(crate) whole: Duration,
    pub(crate) status: u16,
    pub(crate) body: String,
}

impl Browser {
    pub(crate) fn open(address: SocketAddr) -> Result<Browser> {
        let stream = TcpStream::connect_timeout(&address, Duration::from_secs(10)).context("connecting")?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_nodelay(true)?;
        Ok(Browser { stream, got: Vec::new() })
    }

    pub(crate) fn ask(&mut self, path: &str) -> Result<()> {
        let host = self.stream.peer_addr()?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n");
        self.stream.write_all(request.as_bytes()).with_context(|| format!("asking for {path}"))
    }

    /// Waits no longer than this for anything.
    pub(crate) fn wait_at_most(&self, patience: Duration) -> Result<()> {
        Ok(self.stream.set_read_timeout(Some(patience))?)
    }

    /// Bytes of an answer that goes on; none came in time, or 0 at its end.
    pub(crate) fn more(&mut self) -> Result<Option<usize>> {
        let mut buffer = [0; 16 * 1024];
        match self.stream.read(&mut buffer) {
            Ok(read) => Ok(Some(read)),
            Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => Ok(None),
            Err(e) => Err(e.into()),
        }
    }

    pub(crate) fn get(&mut self, path: &str) -> Result<Got> {
        self.get_since(Instant::now(), path)
    }

    fn get_since(&mut self, begun: Instant, path: &str) -> Result<Got> {
        self.ask(path)?;
        self.got.clear();
        let mut buffer = [0; 64 * 1024];
        let (mut first, mut end) = (None, None);
        loop {
            let read = self.stream.read(&mut buffer).with_context(|| format!("reading {path}"))?;
            ensure!(read > 0, "{path}: the connection ended");
            first.get_or_insert_with(|| begun.elapsed());
            self.got.extend_from_slice(&buffer[..read]);
            if end.is_none() {
                end = self.end_of_answer()?;
            }
            if end.is_some_and(|(_, end)| self.got.len() >= end) {
                break;
            }
        }
        let whole = begun.elapsed();
        let (head, end) = end.unwrap_or_default();
        let status = std::str::from_utf8(&self.got[9..12])?.parse()?;
        let body = String::from_utf8(self.got[head..end].to_vec())?;
        Ok(Got { first: first.unwrap_or(whole), whole, status, body })
    }

    /// Where the body of an answer begins and ends, once its head is there.
    fn end_of_answer(&self) -> Result<Option<(usize, usize)>> {
        let Some(head) = self.got.windows(4).position(|four| four == b"\r\n\r\n") else { return Ok(None) };
        let text = std::str::from_utf8(&self.got[..head])?.to_ascii_lowercase();
        let length = text.lines().find_map(|line| line.strip_prefix("content-length:")).context("no length is told")?;
        let head = head + 4;
        Ok(Some((head, head + length.trim().parse::<usize>()?)))
    }

    fn json(&mut self, path: &str) -> Result<Value> {
        let got = self.get(path)?;
        ensure!(got.status == 200, "{path}: {} {}", got.status, got.body);
        Ok(serde_json::from_str(&got.body)?)
    }
}

/// A `trimtab` that serves a console.
pub(crate) struct Served {
    pub(crate) process: Process,
    pub(crate) address: SocketAddr,
    _port: Port,
}

impl Served {
    pub(crate) fn start(args: &[&str], state: &Path) -> Result<Served> {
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
        process.wait_until(Duration::from_secs(30), || TcpStream::connect(address).is_ok())?;
        Ok(Served { process, address, _port: port })
    }

    /// Highest resident memory since the last time, bytes.
    fn peak(&self) -> Result<u64> {
        let folder = PathBuf::from(format!("/proc/{}", self.process.pid()));
        let status = std::fs::read_to_string(folder.join("status"))?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
        std::fs::write(folder.join("clear_refs"), "5").context("forgetting the highest resident memory")?;
        Ok(peak.trim().trim_end_matches(" kB").parse::<u64>()? * 1024)
    }
}

/// Medians of some requests in turn with those for the static file: their ratios until the first byte, and until the last.
fn against_static(address: SocketAddr, file: &str, page: &str, loads: u64, how: How) -> Result<(f64, f64)> {
    let mut kept = Browser::open(address)?;
    let (mut ours, mut peers) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for load in 0..loads {
        let turns = if load % 2 == 0 { [true, false] } else { [false, true] };
        for own in turns {
            let path = if own { page } else { file };
            let got = match how {
                How::Kept => kept.get(path)?,
                How::Fresh(pause) => {
                    std::thread::sleep(pause);
                    let begun = Instant::now();
                    Browser::open(address)?.get_since(begun, path)?
                }
            };
            ensure!(got.status == 200, "{path}: {} {}", got.status, got.body);
            let into = if own { &mut ours } else { &mut peers };
            into[0].push(got.first.as_secs_f64() * 1e3);
            into[1].push(got.whole.as_secs_f64() * 1e3);
        }
    }
    let [first, whole] = [0, 1].map(|which| (measure::median(&ours[which]), measure::median(&peers[which])));
    println!(
        "  {page}, {how:?}: first byte {:.3} ms, whole {:.3} ms; static {:.3} and {:.3} ms",
        first.0, whole.0, first.1, whole.1
    );
    Ok((first.0 / first.1, whole.0 / whole.1))
}

/// How a page is asked for.
#[derive(Debug, Clone, Copy)]
enum How {
    /// One request after the other on one connection.
    Kept,
    /// A new connection each, after a pause.
    Fresh(Duration),
}

/// Follows `next` from the first page to the last; the time of each page, milliseconds, and how many items there were.
fn through(browser: &mut Browser, list: &str) -> Result<(Vec<f64>, usize)> {
    let (mut times, mut items, mut after) = (Vec::new(), 0, String::new());
    loop {
        let mark = if list.contains('?') { '&' } else { '?' };
        let place = if after.is_empty() { String::new() } else { format!("{mark}after={after}") };
        let got = browser.get(&format!("{list}{place}"))?;
        ensure!(got.status == 200, "{list}{place}: {} {}", got.status, got.body);
        times.push(got.whole.as_secs_f64() * 1e3);
        let page: Value = serde_json::from_str(&got.body)?;
        items += page["items"].as_array().context("items")?.len();
        match page["next"].as_str() {
            Some(next) => next.clone_into(&mut after),
            None => return Ok((times, items)),
        }
    }
}

/// The median time of some requests for one page, milliseconds.
fn often(browser: &mut Browser, path: &str, loads: u64) -> Result<f64> {
    let mut times = Vec::new();
    for _ in 0..loads {
        let got = browser.get(path)?;
        ensure!(got.status == 200, "{path}: {} {}", got.status, got.body);
        times.push(got.whole.as_secs_f64() * 1e3);
    }
    Ok(measure::median(&times))
}

/// Lists that a filter makes.
fn lists(browser: &mut Browser) -> Result<Vec<(&'static str, String)>> {
    let plan = browser.json("/api/v1/plan")?;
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

/// What was measured with one size of plan.
struct Size {
    /// Peaks: while the plan was made, then of loads, of paging, of readers.
    peaks: [u64; 4],
    /// Median times of lists, first and last page, by what is listed.
    pages: BTreeMap<&'static str, (f64, f64)>,
    /// Of the first page of everything, the first pages of all, and the last ones, in one go.
    through: (f64, f64),
    /// First byte and whole, page against static file: by how it was asked for.
    loads: BTreeMap<String, Vec<(f64, f64)>>,
    /// First content in a browser, page against its copy.
    painted: BTreeMap<&'static str, Vec<f64>>,
}

fn measure_size(options: &Options, items: u64, folder: &Path) -> Result<Size> {
    let (rounds, loads) = (options.number("rounds", 5)?, options.number("loads", 200)?);
    let file = folder.join(format!("bench-due-{items}.jsonl.gz"));
    snapshot_file::keep(&file, |file| snapshot_file::write(file, items, Due::All))?;
    let state = tempfile::tempdir().context("making a folder")?;
    let file = file.display().to_string();
    let begun = Instant::now();
    let mut served = Served::start(&["console", "--snapshot", &file], state.path())?;
    let address = served.address;
    let there = || Browser::open(address).and_then(|mut b| b.get("/api/v1/plan")).is_ok_and(|got| got.status == 200);
    served.process.wait_until(PATIENCE, there)?;
    let mut browser = Browser::open(address)?;
    let plan = browser.json("/api/v1/plan")?;
    ensure!(plan["total"]["items"].as_u64() == Some(items), "{items} items were to act: {}", plan["total"]);
    println!("{items} items that act; the plan is there after {:.1} s", begun.elapsed().as_secs_f64());
    let making = served.peak()?;

    let page = browser.get("/")?.body;
    let sheet = page.split("href=\"").find(|part| part.starts_with("/static/")).context("no style sheet")?;
    let sheet = sheet.split('"').next().unwrap_or_default().to_owned();
    let (overview, list) = (page.len(), browser.get("/plan?acts=true")?.body.len());
    println!("  overview {overview} bytes, list {list}, style sheet {}", browser.get(&sheet)?.body.len());
    let mut all: BTreeMap<String, Vec<(f64, f64)>> = BTreeMap::new();
    let quiet = Duration::from_secs(1);
    for round in 0..rounds {
        for (page, name) in [("/", "overview"), ("/plan?acts=true", "list")] {
            let ways = [
                ("kept", How::Kept, loads),
                ("fresh", How::Fresh(Duration::ZERO), loads),
                ("rare", How::Fresh(quiet), 10),
            ];
            for (way, how, loads) in ways {
                // A second between two requests is long, so not each time.
                if way != "rare" || round < 3 {
                    all.entry(format!("{name}, {way}"))
                        .or_default()
                        .push(against_static(address, &sheet, page, loads, how)?);
                }
            }
        }
    }
    let loading = served.peak()?;
    let mut painted = BTreeMap::new();
    if options.number("browser", 1)? == 1 {
        for page in ["/", "/plan?acts=true"] {
            painted.insert(page, paint::first_content(address, page, rounds, 15)?);
        }
        served.peak()?;
    }

    let mut firsts = Vec::new();
    let mut lasts = Vec::new();
    for _ in 0..rounds.min(3) {
        let (times, seen) = through(&mut browser, "/api/v1/plan/items?acts=true")?;
        ensure!(seen as u64 == items, "{seen} of {items} items");
        let some = SOME.min(times.len() / 2);
        firsts.push(measure::median(&times[..some]));
        lasts.push(measure::median(&times[times.len() - some..]));
    }
    let mut pages = BTreeMap::new();
    for (what, list) in lists(&mut browser)? {
        let mark = if list.contains('?') { '&' } else { '?' };
        let (first, last) =
            (often(&mut browser, &list, loads)?, often(&mut browser, &format!("{list}{mark}last=1"), loads)?);
        println!("  {what}: first page {first:.3} ms, last {last:.3} ms");
        pages.insert(what, (first, last));
    }
    let paging = served.peak()?;

    let readers = usize::try_from(options.number("readers", 100)?)?;
    let at_once = Readers::start(address, readers, Duration::from_millis(200))?;
    std::thread::sleep(Duration::from_secs(15));
    println!("  {readers} readers: {}", at_once.stop());
    let reading = served.peak()?;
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
    Ok(Size { peaks, pages, through: (measure::median(&firsts), measure::median(&lasts)), loads: all, painted })
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let sizes = [options.number("small", 10_000)?, options.number("large", 100_000)?];
    let scratch = tempfile::tempdir().context("making a folder")?;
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
    let (first, last) = large.through;
    println!(
        "  from page to page: {first:.3} ms at the beginning, {last:.3} ms at the end; small {:.3} and {:.3}",
        small.through.0, small.through.1
    );
    measure::ratio("console: last pages to first ones, one after the other", &[last / first], "must be 1");
    measure::ratio(
        &format!("console: pages of {} to those of {}", sizes[1], sizes[0]),
        &[first / small.through.0],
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
