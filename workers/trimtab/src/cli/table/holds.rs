//! Prints the protections that Pulsar's own policies do not secure.

use trimtab_policy::internal::load::advice::UnsecuredHolds;

use super::printable;

pub(crate) fn print_unsecured(holds: &UnsecuredHolds) {
    if holds.is_empty() {
        return;
    }
    println!("\n{}:", UnsecuredHolds::TITLE);
    for namespace in holds.namespaces() {
        println!("  {}\n    {}", printable(&namespace.heading()), printable(&namespace.example()));
        namespace.advice.script().iter().for_each(|line| println!("    {}", printable(line)));
    }
    holds.remainder().iter().for_each(|line| println!("  {}", printable(line)));
    println!("  First save `trimtab plan --explain TOPIC`: its optional commands limit the change to that topic.");
}
