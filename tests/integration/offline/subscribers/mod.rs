//! Who is stale, and what may be done about it: the rules over hand-made logs, and the history over many scans.

mod agreement;
mod cases;
mod history;
mod jetstream;
mod jetstream_answers;
mod keeping;
mod make;
mod reports;
