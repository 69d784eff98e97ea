//! Prints the protections that Pulsar's own policies do not secure.

use trimtab_policy::internal::load::advice::UnsecuredHolds;

use super::printable;

pub(crate) fn print_unsecured(holds: &UnsecuredHolds) {
    if holds.is_empty() {
        return;
    }
    println!("\n{}:", UnsecuredHolds::TITLE);
    println!("  To limit a namespace's change to one topic later, first save `trimtab plan --explain TOPIC`.");
    for namespace in holds.namespaces() {
        println!("  {}\n    {}", printable(&namespace.heading()), printable(&namespace.example()));
        namespace.advice.script().iter().for_each(|line| println!("    {}", printable(line)));
    }
    holds.remainder().iter().for_each(|line| println!("  {}", printable(line)));
}
