//! The summary of a plan or scan accounts for every byte.
