//! The `mutant!` macro, which marks where the simulation's mutation tests inject a bug.

/// Whether the named [`Mutation`](crate::mutation::Mutation) is enabled on this thread.
#[cfg(mutation_switches)]
#[doc(hidden)]
#[macro_export]
macro_rules! mutant {
    ($name:ident) => {
        $crate::mutation::Mutation::$name.is_enabled()
    };
}

/// Always `false`: this build has no mutation switches.
#[cfg(not(mutation_switches))]
#[doc(hidden)]
#[macro_export]
macro_rules! mutant {
    ($name:ident) => {
        false
    };
}
