//! `apply --approve`. The arguments of `apply` are released, so they cannot get new fields.

use clap::{Arg, ArgMatches, Command};
use trimtab_scanner::internal::PlanDigest;

use super::heading::LIMITS;

/// Adds the flag to the definition of `apply`.
pub(super) fn extend(apply: Command) -> Command {
    let approve = Arg::new("approve").long("approve").value_name("DIGEST").value_parser(parse).help_heading(LIMITS);
    apply.arg(approve.help("Execute only the plan with this digest, even over a safety limit"))
}

pub(super) fn read(root: &ArgMatches) -> Option<String> {
    root.subcommand_matches("apply")?.get_one("approve").cloned()
}

fn parse(text: &str) -> Result<String, String> {
    let least = PlanDigest::SHORT_DIGITS;
    match (least..=64).contains(&text.len()) && text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        true => Ok(text.to_owned()),
        false => Err(format!("a digest has {least} to 64 hexadecimal digits; `trimtab show FILE` prints it")),
    }
}
