//! The console: what it shows, who may do what on it, and that what is approved is what is handed over.

mod access;
mod answers;
mod approval;
mod browser;
mod ground;
