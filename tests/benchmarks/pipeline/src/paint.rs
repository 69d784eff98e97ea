//! Measures a console page's first contentful paint in a browser. The baseline is a copy of the page and its assets,
//! served from memory by the same kind of server.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use axum::Router;
use axum::http::{StatusCode, Uri, header};
use axum::response::IntoResponse;
use trimtab_tests::browser::{Driver, Session, SessionOptions};

use crate::console::HttpConnection;
use crate::measure;

const PAINT_TIMEOUT: Duration = Duration::from_secs(20);
/// The `Cache-Control` header of static files.
const CACHE_FOREVER: &str = "public, max-age=31536000, immutable";

/// Loads the page and its copy alternately, and returns the ratio of their median times for each round.
pub(crate) fn measure_first_paint(address: SocketAddr, page: &str, rounds: u64, loads: u64) -> Result<Vec<f64>> {
    let copy = Arc::new(download_page(address, page)?);
    let bytes = copy.get(page).map_or(0, |(_, body)| body.len());
    let runtime = tokio::runtime::Runtime::new()?;
    runtime.block_on(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let copy_address = listener.local_addr()?;
        let files = move |uri: Uri| {
            let copy = Arc::clone(&copy);
            async move {
                match copy.get(&uri.to_string()) {
                    Some((kind, body)) => {
                        // As in the console, assets are cached and the page is not.
                        let cache_control = if uri.path().starts_with("/static/") { CACHE_FOREVER } else { "no-store" };
                        ([(header::CONTENT_TYPE, *kind), (header::CACHE_CONTROL, cache_control)], body.clone())
                            .into_response()
                    }
                    None => StatusCode::NOT_FOUND.into_response(),
                }
            }
        };
        let server = tokio::spawn(axum::serve(listener, Router::new().fallback(files)).into_future());
        let driver = Driver::start().await?;
        let session = driver.open(SessionOptions { dark: false, width: 1280, height: 900, no_script: false }).await?;
        let mut ratios = Vec::new();
        for _ in 0..rounds {
            let (mut own, mut baseline) = (Vec::new(), Vec::new());
            for load in 0..loads {
                let turns = if load % 2 == 0 { [true, false] } else { [false, true] };
                for ours in turns {
                    let at = if ours { address } else { copy_address };
                    let ms = time_first_paint(&session, &format!("http://{at}{page}")).await?;
                    if ours { own.push(ms) } else { baseline.push(ms) }
                }
            }
            let (own, baseline) = (measure::median(&own), measure::median(&baseline));
            println!(
                "  {page} ({bytes} bytes) in a browser: first content after {own:.1} ms; static copy {baseline:.1} ms"
            );
            ratios.push(own / baseline);
        }
        session.close().await?;
        server.abort();
        Ok(ratios)
    })
}

/// Downloads a page and the static files that it references.
fn download_page(address: SocketAddr, page: &str) -> Result<BTreeMap<String, (&'static str, Vec<u8>)>> {
    let mut connection = HttpConnection::open(address)?;
    let mut get = |path: &str| -> Result<Vec<u8>> {
        let response = connection.get(path)?;
        ensure!(response.status == 200, "{path}: {} {}", response.status, response.body);
        Ok(response.body.into_bytes())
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

/// Loads a page and returns the milliseconds from the start of navigation to the first contentful paint.
async fn time_first_paint(session: &Session<'_>, url: &str) -> Result<f64> {
    session.navigate(url).await?;
    let started = Instant::now();
    loop {
        let script = "return performance.getEntriesByName('first-contentful-paint')[0]?.startTime ?? null";
        if let Some(ms) = session.run(script).await?.as_f64() {
            return Ok(ms);
        }
        ensure!(started.elapsed() < PAINT_TIMEOUT, "{url}: nothing was painted");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
