//! The plan file of the reviewed selection: its `apply` command and its download.

use std::fs::File;
use std::io::Read;

use axum::body::Body;
use axum::extract::Query;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use maud::{Markup, html};
use serde::Deserialize;
use trimtab_scanner::internal::Excess;

use super::Caller;
use crate::files::io_failure;
use crate::planner::Review;
use crate::{Console, HttpError};

const CHUNK_BYTES: u64 = 256 * 1024;

pub(super) fn file_section(console: &Console, review: &Review) -> Markup {
    let Review { index, selection, file, .. } = review;
    let origin = console.plan_runner.origin.as_deref();
    let excess = console.excess(index, selection, &console.parts.caps);
    html! {
        section class="card" {
            h2 { "Plan file" }
            @match file {
                Err(e) => p class="note bad" { "The selection could not be saved: " (e) "." },
                Ok(file) => {
                    p { code { (file.display()) } " has only the selected actions. It is deleted when the selection changes." }
                    @if let Some(command) = origin.and_then(|origin| origin.apply_command(file)) {
                        p {
                            "To execute it, "
                            @if origin.is_some_and(|origin| origin.blocks_apply()) {
                                "stop this console, which locks the state directory, and "
                            }
                            "run this on the console's host, with the same user and environment. "
                            "Credentials in URLs are left out."
                        }
                        p { code id="apply-command" { (command) } }
                    }
                    @if let Some(Excess::Limit(why)) = excess {
                        p class="note warn" { "The command asks for an approval, because " (why) "." }
                    }
                    a class="button" href={ (console.base()) "/plan/file?digest=" (selection.digest) } { "Download" }
                }
            }
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FileQuery {
    digest: String,
}

/// Sends the plan file, if the selection is still the one that the user reviewed.
pub(crate) async fn download(
    Caller(console, _): Caller,
    Query(query): Query<FileQuery>,
) -> Result<Response, HttpError> {
    let runner = console.plan_runner.clone();
    let review = console.blocking(move || runner.review(0)).await?.ok_or_else(HttpError::no_plan)?;
    if review.selection.digest != query.digest {
        let why = "the plan or its excluded items changed after you reviewed it; review it again";
        return Err(HttpError::conflict(why));
    }
    let path = review.file?;
    let attachment = format!("attachment; filename=\"{}\"", path.file_name().unwrap_or_default().display());
    let file = console.blocking(move || File::open(&path).map_err(io_failure(&path))).await?;
    let chunks =
        futures::stream::try_unfold(file, |file| async { tokio::task::spawn_blocking(|| read_chunk(file)).await? });
    let headers = [(header::CONTENT_TYPE, "application/json".to_owned()), (header::CONTENT_DISPOSITION, attachment)];
    Ok((headers, Body::from_stream(chunks)).into_response())
}

fn read_chunk(file: File) -> std::io::Result<Option<(Vec<u8>, File)>> {
    let mut chunk = Vec::new();
    let length = (&file).take(CHUNK_BYTES).read_to_end(&mut chunk)?;
    Ok((length > 0).then_some((chunk, file)))
}
