//! The `demo` command. It ignores the user's configuration, so it cannot reach a real cluster.

#[cfg(feature = "nats")]
mod jetstream;
mod snapshot;

use anyhow::Context as _;

use super::Exit;

/// Runs the pipeline on the bundled snapshot, then on a temporary nats-server if one is installed.
pub(crate) async fn demo() -> anyhow::Result<Exit> {
    let directory = tempfile::Builder::new().prefix("trimtab-demo-").tempdir();
    let directory = directory.context("cannot create a temporary directory for the demo")?;
    snapshot::run(directory.path()).await?;
    run_live_part(directory.path()).await?;
    println!("\nNext, plan on your own cluster. These commands only read metadata:");
    println!("  trimtab plan --from zk://HOST:2181      # Pulsar");
    println!("  trimtab plan --from nats://HOST:4222    # NATS JetStream");
    Ok(Exit::Done)
}

#[cfg(feature = "nats")]
async fn run_live_part(directory: &std::path::Path) -> anyhow::Result<()> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    if std::env::split_paths(&path).any(|directory| directory.join("nats-server").is_file()) {
        return jetstream::run(directory).await;
    }
    print_step("Part 2, a real cleanup, is skipped: nats-server is not on PATH.");
    Ok(())
}

#[cfg(not(feature = "nats"))]
async fn run_live_part(_: &std::path::Path) -> anyhow::Result<()> {
    print_step("Part 2 skipped: it needs a build with the `nats` feature.");
    Ok(())
}

fn print_step(text: &str) {
    print_wrapped!("\n# {text}");
}
