//! When a browser shows the first content of a page of the console, against a copy of the same page, with all that it brings, that a server
//! of the same kind has in memory as static files.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use axum::Router;
use axum::http::{StatusCode, Uri, header};
use axum::response::IntoResponse;
use trimtab_tests::browser::{Driver, Look, Session};

use crate::console::Browser;
use crate::measure;

/// No page takes so long to be painted.
const PATIENCE: Duration = Duration::from_secs(20);
/// For how long a browser keeps a static file.
const KEPT: &str = "public, max-age=31536000, immutable";

/// Ratios, a round each: the medians of some loads of either, in turn.
pub(crate) fn first_content(address: SocketAddr, page: &str, rounds: u64, loads: u64) -> Result<Vec<f64>> {
    let copy = Arc::new(copied(address, page)?);
    let bytes = copy.get(page).map_or(0, |(_, body)| body.len());
    let runtime = tokio::runtime::Runtime::new()?;
    runtime.block_on(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let beside = listener.local_addr()?;
        let files = move |uri: Uri| {
            let copy = Arc::clone(&copy);
            async move {
                match copy.get(&uri.to_string()) {
                    Some((kind, body)) => {
                        // As the console has it: what the page brings is kept, the page is not.
                        let kept = if uri.path().starts_with("/static/") { KEPT } else { "no-store" };
                        ([(header::CONTENT_TYPE, *kind), (header::CACHE_CONTROL, kept)], body.clone()).into_response()
                    }
                    None => StatusCode::NOT_FOUND.into_response(),
                }
            }
        };
        let server = tokio::spawn(axum::serve(listener, Router::new().fallback(files)).into_future());
        let driver = Driver::start().await?;
        let session = driver.open(Look { dark: false, width: 1280, height: 900, no_script: false }).await?;
        let mut ratios = Vec::new();
        for _ in 0..rounds {
            let (mut own, mut peer) = (Vec::new(), Vec::new());
            for load in 0..loads {
                let turns = if load % 2 == 0 { [true, false] } else { [false, true] };
                for ours in turns {
                    let at = if ours { address } else { beside };
                    let painted = painted(&session, &format!("http://{at}{page}")).await?;
                    if ours { own.push(painted) } else { peer.push(painted) }
                }
            }
            let (own, peer) = (measure::median(&own), measure::median(&peer));
            println!(
                "  {page} ({bytes} bytes) in a browser: first content after {own:.1} ms; static copy {peer:.1} ms"
            );
            ratios.push(own / peer);
        }
        session.close().await?;
        server.abort();
        Ok(ratios)
    })
}

/// A page, and all that it names of the console's static files.
fn copied(address: SocketAddr, page: &str) -> Result<BTreeMap<String, (&'static str, Vec<u8>)>> {
    let mut browser = Browser::open(address)?;
    let mut get = |path: &str| -> Result<Vec<u8>> {
        let got = browser.get(path)?;
        ensure!(got.status == 200, "{path}: {} {}", got.status, got.body);
        Ok(got.body.into_bytes())
    };
    let body = get(page)?;
    let text = String::from_utf8_lossy(&body).into_owned();
    let mut all = BTreeMap::from([(page.to_owned(), ("text/html; charset=utf-8", body))]);
    for path in text.split('"').filter(|part| part.starts_with("/static/")) {
        let kind = match path.rsplit_once('.').map(|(_, end)| end) {
            Some("css") => "text/css",
            Some("js") => "text/javascript",
            Some("svg") => "image/svg+xml",
            _ => "application/octet-stream",
        };
        all.insert(path.to_owned(), (kind, get(path)?));
    }
    Ok(all)
}

/// Milliseconds from the beginning of the navigation to the first content.
async fn painted(session: &Session<'_>, url: &str) -> Result<f64> {
    session.go(url).await?;
    let begun = Instant::now();
    loop {
        let script = "return performance.getEntriesByName('first-contentful-paint')[0]?.startTime ?? null";
        if let Some(ms) = session.run(script).await?.as_f64() {
            return Ok(ms);
        }
        ensure!(begun.elapsed() < PATIENCE, "{url}: nothing was painted");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
