//! `confirm --list`. The arguments of `confirm` are released, so they cannot get new fields.

use clap::builder::Resettable;
use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches};

use super::BusArgs;

#[derive(Debug)]
pub(crate) struct ConfirmListArgs {
    pub(crate) scan: uuid::Uuid,
    pub(crate) bus: BusArgs,
}

impl ConfirmListArgs {
    /// Adds the flag to the definition of `confirm`.
    pub(super) fn extend(confirm: Command) -> Command {
        let list = Arg::new("list").long("list").action(ArgAction::SetTrue).conflicts_with("by");
        confirm
            .next_help_heading(Resettable::Reset)
            .arg(list.help("Show the actions that confirming the scan would approve, and change nothing"))
            .mut_arg("by", |by| by.required(false).required_unless_present("list"))
    }

    /// `None` if the command line does not have the flag.
    pub(super) fn read(root: &ArgMatches) -> Result<Option<ConfirmListArgs>, clap::Error> {
        let Some(given) = root.subcommand_matches("confirm").filter(|given| given.get_flag("list")) else {
            return Ok(None);
        };
        let bus = BusArgs::from_arg_matches(given)?;
        Ok(given.get_one("scan").map(|scan| ConfirmListArgs { scan: *scan, bus }))
    }
}
