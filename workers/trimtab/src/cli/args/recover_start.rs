//! The flags of `recover` for a broker's start. [`RecoverArgs`](super::RecoverArgs) is released, so it cannot get new
//! fields.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{ArgMatches, Args, Command, FromArgMatches};

const HEADING: &str = "Starting the broker";

// `recover::wrapper` takes --exec and --exit-zero from the command line before it is parsed, because they also apply to
// an invalid one. They are defined here for the help and the completions.
#[derive(Debug, Args)]
pub(super) struct RecoverStartArgs {
    /// Afterwards, replace this process with the broker's command, whatever the result; takes all remaining arguments
    #[arg(long, value_name = "COMMAND", num_args = 1.., allow_hyphen_values = true, help_heading = HEADING)]
    exec: Vec<OsString>,
    /// Report a failure or invalid arguments, but exit with 0, such as in an init container
    #[arg(long, help_heading = HEADING)]
    exit_zero: bool,
    /// Only copy this program to a file or into a directory, such as a volume that the broker's container mounts
    #[arg(long, value_name = "PATH", conflicts_with_all = ["dirs", "properties", "check"], help_heading = HEADING)]
    copy_binary: Option<PathBuf>,
}

impl RecoverStartArgs {
    /// Adds these to the definition of `recover`.
    pub(super) fn extend(recover: Command) -> Command {
        RecoverStartArgs::augment_args(recover).mut_arg("dirs", |dirs| dirs.required_unless_present("copy_binary"))
    }

    /// The value of `--copy-binary`, if it was given.
    pub(super) fn read_copy_destination(root: &ArgMatches) -> Result<Option<PathBuf>, clap::Error> {
        let args = root.subcommand_matches("recover").map(Self::from_arg_matches).transpose()?;
        Ok(args.and_then(|args| args.copy_binary))
    }
}
