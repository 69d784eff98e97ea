//! Prints the protections that Pulsar's own policies do not secure.

use trimtab_policy::internal::load::advice::UnsecuredHolds;

use super::{print_text, printable};

pub(crate) fn print_unsecured(holds: &UnsecuredHolds) {
    if holds.is_empty() {
        return;
    }
    println!("\n{}:", UnsecuredHolds::TITLE);
    print_text("  To limit a namespace's change to one topic later, first save `trimtab plan --explain TOPIC`.");
    for namespace in holds.namespaces() {
        print_text(&format!("  {}", namespace.heading()));
        print_text(&format!("    {}", namespace.example()));
        namespace.advice.script().iter().for_each(|line| println!("    {}", printable(line)));
    }
    holds.remainder().iter().for_each(|line| print_text(&format!("  {line}")));
}
