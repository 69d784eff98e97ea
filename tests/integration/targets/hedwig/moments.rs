//! A protection or a signal at every moment of a move.

use std::cell::RefCell;

use trimtab_tests::eventually;
use trimtab_tests::hedwig::{HedwigClient, HedwigRig, Part, REGION};
use trimtab_tests::interruptions::{Protocol, Sweep, Tripwire, count_intents, finish, interrupt};
use trimtab_tests::trimtab::{run, start};

fn seed(rig: &HedwigRig, topic: &str) -> HedwigClient {
    let mut client = rig.client().unwrap();
    client.prepare(topic, &["idle"]).unwrap();
    client.run(&format!("publish {topic} 250")).unwrap();
    client
}

fn config(zookeeper: &str, settle: &str) -> String {
    format!(
        "system = \"hedwig\"\n[caps]\nmax_share = 1.0\n[[rules]]\nstale_after = \"1s\"\ntrust = \"field\"\ngrace = \"0s\"\n\
         [hedwig]\nmetadata = \"zk://{zookeeper}\"\nregion = \"{REGION}\"\nsettle = \"{settle}\"\n"
    )
}

pub(super) fn move_is_withheld_at_every_moment(rig: &HedwigRig) {
    let (client, tripwire) = (RefCell::new(seed(rig, "moments")), Tripwire::default());
    let zookeeper = tripwire.proxy(Protocol::ZooKeeper, &rig.zk()).unwrap();
    // The sweep makes dozens of attempts, so it cannot wait for the stock `settle`.
    let mut config = config(zookeeper.address(), "50ms") + "[hedwig.addresses]\n";
    let _hubs = [Part::Hub1, Part::Hub2].map(|hub| {
        let proxy = tripwire.proxy(Protocol::Hedwig, &rig.hub_plain(hub)).unwrap();
        config += &format!("{:?} = {:?}\n", rig.hub_plain(hub), proxy.address());
        proxy
    });
    let topic = format!("hedwig://{REGION}/moments");
    let sweep = Sweep {
        tripwire: &tripwire,
        config: &config,
        scope: &["--topic", &topic],
        name: &format!("{topic}?subscriber=idle"),
        has_data: &|| client.borrow_mut().show("moments").unwrap().subscribers["idle"].0 == 0,
        // An attachment ends with the process.
        is_released: &|| true,
    };
    sweep.run().unwrap();
}

pub(super) fn signal_ends_the_wait_for_a_stable_owner(rig: &HedwigRig) {
    let (mut client, directory) = (seed(rig, "settling"), tempfile::tempdir().unwrap());
    let (state, topic) = (directory.path(), format!("hedwig://{REGION}/settling"));
    let file = state.join("config.toml").display().to_string();
    std::fs::write(&file, config(&rig.zk(), "1h")).unwrap();
    let options = ["--config", &file, "--topic", &topic];
    let plan = || run(state, &[&["plan", "--remember", "--output", "json"][..], &options].concat()).exits(0).json();
    eventually!("a due move", plan(), |plan| plan["totals"]["proposed"]["acts"] == 1);
    let mut process = start("run", state, &[&["run", "--apply"][..], &options].concat(), &[]).unwrap();
    let log = process.log().to_owned();
    process.wait_until(|| std::fs::read_to_string(&log).unwrap().contains("waiting 3600 s (hedwig.settle)")).unwrap();
    assert_eq!(count_intents(state), 1);
    interrupt(&mut process).unwrap();
    let (code, output) = finish(process).unwrap();
    assert!(
        code == Some(4) && output.contains("Skipped: 1 cancelled") && output.contains("interrupted: 1 of 1"),
        "{output}"
    );
    assert_eq!(client.show("settling").unwrap().subscribers["idle"].0, 0);
}
