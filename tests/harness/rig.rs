//! Starts a rig for manual inspection and stops it when stdin closes, or installs what the rigs need.
//!
//! `cargo run -p trimtab-tests --bin rig -- pulsar|seeded|stock|twins|hedwig|nats|install`

use anyhow::{Result, bail};
use trimtab_tests::cache;
use trimtab_tests::hedwig::{HedwigRig, Part};
use trimtab_tests::nats::NatsRig;
use trimtab_tests::pulsar::{PulsarRig, Version};
use trimtab_tests::seeded_cluster::SeededCluster;
use trimtab_tests::stock::StockCluster;
use trimtab_tests::stock::twins::{self, Clusters};

fn main() -> Result<()> {
    let command = std::env::args().nth(1).unwrap_or_default();
    match command.as_str() {
        "pulsar" => show_pulsar(&PulsarRig::builder().start()?),
        "seeded" => {
            let cluster = SeededCluster::start()?;
            println!("MADE_MS={}", cluster.made_ms);
            show_pulsar(&cluster.rig)
        }
        "stock" => show_pulsar(&StockCluster::start(PulsarRig::builder().two_brokers())?.rig),
        "twins" => show_pulsar(&Clusters::start(Version::selected_or(Version::V4_2)?, &twins::table())?.east.rig),
        "hedwig" => {
            let rig = HedwigRig::builder().start()?;
            println!("ZK={}\nHUB1={}\nHUB2={}", rig.zk(), rig.hub(Part::Hub1), rig.hub(Part::Hub2));
            println!("FOLDER={}", rig.folder().display());
            wait_for_eof()
        }
        "nats" => {
            let rig = NatsRig::single()?;
            println!("NATS={}\nMONITOR={}", rig.url(), rig.monitor(0));
            wait_for_eof()
        }
        "install" => install(),
        _ => bail!("usage: rig pulsar|seeded|stock|twins|hedwig|nats|install"),
    }
}

fn show_pulsar(rig: &PulsarRig) -> Result<()> {
    println!(
        "ZK={}\nWEB={}\nSERVICE={}\nBOOKIE_HTTP={}\nFOLDER={}",
        rig.zk(),
        rig.web(),
        rig.service(),
        rig.bookie_http(),
        rig.folder().display()
    );
    wait_for_eof()
}

/// Fills the cache and prints the programs' paths. The jobs run concurrently, so that downloads overlap with builds.
fn install() -> Result<()> {
    run_jobs([install_java_systems, install_go_programs, install_packaged_tools])
}

fn run_jobs<const N: usize>(jobs: [fn() -> Result<()>; N]) -> Result<()> {
    std::thread::scope(|scope| {
        let threads = jobs.map(|job| scope.spawn(job));
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// One job, because Maven's local repository does not support concurrent writers. Only one of the seeds
/// still needs a download.
fn install_java_systems() -> Result<()> {
    trimtab_tests::pulsar::install()?;
    trimtab_tests::zookeeper::certificates()?;
    trimtab_tests::bookie::install()?;
    trimtab_tests::hedwig::install()?;
    trimtab_tests::kafka::classpath()?;
    run_jobs([|| StockCluster::seeded().map(drop), || SeededCluster::seeded().map(drop)])?;
    Clusters::seeded(Version::V4_2, &twins::table())?;
    trimtab_tests::class_archive::build_recorded()
}

fn install_go_programs() -> Result<()> {
    println!("nats-server: {}", cache::nats_server()?.display());
    println!("nats: {}", cache::nats_cli()?.display());
    match cache::jaeger()? {
        Some(jaeger) => println!("jaeger: {}", jaeger.display()),
        None => eprintln!("Traces are checked without Jaeger. `tests/run --jaeger` builds it."),
    }
    Ok(())
}

fn install_packaged_tools() -> Result<()> {
    cache::prometheus()?;
    trimtab_tests::browser::axe()?;
    println!("docker-compose: {}", cache::docker_compose()?.display());
    Ok(())
}

fn wait_for_eof() -> Result<()> {
    eprintln!("the rig is running; press Ctrl-D to stop it");
    std::io::copy(&mut std::io::stdin(), &mut std::io::sink())?;
    Ok(())
}
