//! The arguments of `disk` for Kafka, `disk free` and `disk restore`.

use std::path::PathBuf;

use clap::Args;
use trimtab_runtime::values::{Unit, parse_count};

use super::CapArgs;
use super::heading::{NETWORK, OUTPUT, SCOPE, SOURCE};
use crate::error::Usage;

/// The files of the Kafka broker on this host.
#[derive(Debug, Default, Args)]
pub(crate) struct BrokerFiles {
    /// The Kafka broker's log directories; separate several with spaces or commas [default: those in --properties]
    #[arg(long, value_name = "DIR", num_args = 1.., value_delimiter = ',')]
    pub(crate) log_dir: Vec<PathBuf>,
    /// The Kafka broker's server.properties, for its log directories and default retention
    #[arg(long, value_name = "FILE")]
    pub(crate) properties: Option<PathBuf>,
}

/// Arguments of `disk free`.
#[derive(Debug, Args)]
#[command(mut_arg("properties", |properties| properties.required(true)))]
pub(crate) struct FreeArgs {
    #[command(flatten)]
    pub(crate) files: BrokerFiles,
    /// Accepted only to explain how a plan is executed
    #[arg(long, hide = true)]
    pub(crate) apply: bool,
    /// Move the segments to this directory on another volume instead of deleting them
    #[arg(long, value_name = "DIR")]
    pub(crate) move_to: Option<PathBuf>,
    /// Replace a topic's retention.ms or retention.bytes for this plan, as in orders:retention.ms=2d; may be repeated
    #[arg(long, value_name = "NAME:key=value", value_parser = parse_limit, help_heading = SOURCE)]
    pub(crate) topic: Vec<(String, TopicLimit)>,
    /// Keep this topic or partition. Takes a name or glob as for `protect` (orders, kafka://orders/3); may be repeated
    #[arg(long, value_name = "NAME", help_heading = SCOPE)]
    pub(crate) exclude: Vec<String>,
    #[command(flatten)]
    pub(crate) caps: CapArgs,
    /// Save the plan to this file, for `apply`
    #[arg(short = 'o', value_name = "FILE", help_heading = OUTPUT)]
    pub(crate) out: Option<PathBuf>,
    /// NATS servers that store the protections, as given to `protect` [default: use the state directory]
    #[arg(long, value_name = "URL", help_heading = NETWORK)]
    pub(crate) nats: Option<String>,
}

/// Arguments of `disk restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Directory with the moved segments of one plan, as printed by `apply`
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
    /// Copy the segments back; without this flag, only list them
    #[arg(long)]
    pub(crate) apply: bool,
}

/// A retention setting in Kafka's units.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TopicLimit {
    Milliseconds(i64),
    Bytes(i64),
}

fn parse_limit(text: &str) -> Result<(String, TopicLimit), Usage> {
    let wrong = || Usage("write TOPIC:retention.ms=DURATION or TOPIC:retention.bytes=SIZE".to_owned());
    let (topic, setting) = text.split_once(':').ok_or_else(wrong)?;
    let count = |value, unit| match parse_count(value, unit).map_err(Usage)? {
        ..-1 => Err(Usage("the value is negative; write -1 for no limit".to_owned())),
        count => Ok(count),
    };
    let limit = match setting.split_once('=').ok_or_else(wrong)? {
        ("retention.ms", value) => TopicLimit::Milliseconds(count(value, Unit::Milliseconds)?),
        ("retention.bytes", value) => TopicLimit::Bytes(count(value, Unit::Bytes)?),
        _ => return Err(wrong()),
    };
    Ok((topic.to_owned(), limit))
}
