//! The help and the output of commands on a terminal of 80 columns.

mod audit;
mod fixture;
mod help;
mod reports;
mod run;
