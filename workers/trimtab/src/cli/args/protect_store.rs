//! The flags of `protect` that work on the whole store. [`ProtectArgs`] is released, so it cannot get new fields.

use std::path::PathBuf;

use clap::builder::Resettable;
use clap::{ArgMatches, Args, Command, FromArgMatches};

use super::ProtectArgs;

#[derive(Debug, Args)]
#[group(id = "whole_store", multiple = false, conflicts_with_all = ["subject", "until", "remove", "list"])]
pub(crate) struct ProtectStoreArgs {
    /// Save the protections of all targets to a file, or to standard output for -
    #[arg(long, value_name = "FILE")]
    pub(crate) export: Option<PathBuf>,
    /// Add the protections in an exported file, or in standard input for -; removes and shortens none
    #[arg(long, value_name = "FILE")]
    pub(crate) import: Option<PathBuf>,
    /// Let actions resume with the protections that are stored now, after the store or a target was replaced
    #[arg(long)]
    accept: bool,
}

impl ProtectStoreArgs {
    /// Adds these to the definition of `protect`.
    pub(super) fn extend(protect: Command) -> Command {
        ProtectStoreArgs::augment_args(protect.next_help_heading(Resettable::Reset))
            .mut_arg("subject", |subject| subject.required_unless_present("whole_store"))
            .mut_arg("by", |by| by.required_unless_present("export"))
    }

    /// `None` if the command line has none of these flags.
    pub(super) fn read(root: &ArgMatches) -> Result<Option<(ProtectArgs, ProtectStoreArgs)>, clap::Error> {
        let given = root.subcommand_matches("protect").filter(|given| given.contains_id("whole_store"));
        given.map(|given| Ok((ProtectArgs::from_arg_matches(given)?, Self::from_arg_matches(given)?))).transpose()
    }
}
