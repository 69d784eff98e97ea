//! The `mutant!` macro, which marks where the simulation's mutation tests inject a bug.

/// Whether the named mutation is enabled on this thread. Always `false` in a release build.
#[cfg(feature = "mutants")]
macro_rules! mutant {
    ($name:ident) => {
        trimtab_policy::mutant!($name)
    };
}

/// Always `false`: this build has no mutation switches.
#[cfg(not(feature = "mutants"))]
macro_rules! mutant {
    ($name:ident) => {
        false
    };
}
