//! A protection stays with its cluster when names or addresses change.

use trimtab_tests::proxy::Proxy;

use super::{ACCEPT, RUN, S0, section, start_servers};
use crate::protections::cli::{ANY_SHARE, Cli, Store, json_lines, verdict};

const PROTECT_WEST: &[&str] = &["protect", S0, "--by", "legal", "--target", "west"];

#[test]
#[ignore = "needs nats-server"]
fn protection_follows_a_renamed_target_and_can_be_removed_there() {
    let [east, west] = start_servers();
    let cli = Cli::new(Store::Sqlite, &(section("east", &east) + &section("west", &west)));
    cli.succeed(PROTECT_WEST);
    cli.configure(&(section("east", &east) + &section("eu", &west)));
    cli.succeed(&["status"]);
    assert_eq!(verdict(&cli.plan(&["--target", "eu"]), S0), ("keep", "protected"));
    cli.succeed(RUN);
    assert_eq!((east.purged(), west.purged()), (vec![0, 1, 2], vec![1, 2]));

    cli.expect_exit(1, &["protect", S0, "--by", "legal", "--remove", "--target", "east"]);
    cli.succeed(&["protect", S0, "--by", "legal", "--remove", "--target", "eu"]);
    cli.succeed(RUN);
    assert_eq!(west.purged(), [0, 1, 2]);
}

#[test]
#[ignore = "needs nats-server"]
fn protection_follows_a_swap_of_names_to_a_new_address() {
    let [east, west] = start_servers();
    let cli = Cli::new(Store::NatsKv, &(section("east", &east) + &section("west", &west)));
    cli.succeed(PROTECT_WEST);
    let url = west.rig.url();
    let address = url.trim_start_matches("nats://");
    let proxy = Proxy::plain(address).unwrap();
    cli.configure(&(section("west", &east) + &section("east", &west).replace(address, proxy.address())));
    cli.succeed(RUN);
    assert_eq!(west.purged(), [1, 2]);
}

#[test]
#[ignore = "needs nats-server"]
fn protection_of_an_unknown_cluster_blocks_until_it_is_accepted() {
    let [east] = start_servers();
    let cli = Cli::new(Store::Sqlite, "[targets.west]\nsystem = 'jetstream'\n");
    cli.succeed(PROTECT_WEST);
    cli.configure(&section("east", &east));
    assert!(cli.expect_exit(1, RUN).err.contains("west"));
    assert_eq!(cli.expect_exit(4, &["status"]).json()["problems"][0]["kind"], "protections");
    assert_eq!(east.purged(), [0; 0]);

    assert_eq!(cli.succeed(ACCEPT).json()["of_other_clusters"][0]["target"], "west");
    cli.succeed(RUN);
    assert_eq!((east.purged(), cli.list_stored("protected")), (vec![0, 1, 2], [S0.to_owned()].into()));
    // The acceptance was for `east` only.
    cli.configure(&section("eu", &east));
    cli.expect_exit(1, RUN);
}

#[test]
fn plan_and_undo_recognise_the_cluster_with_a_second_broker_address() {
    let (broker, cli) = crate::pulsar_admin_api::fixture::start(1);
    let url = broker.url();
    let proxy = Proxy::plain(url.trim_start_matches("http://")).unwrap();
    let second = format!("http://{}", proxy.address());
    cli.plan(&[]);
    let _ = cli.apply(&["--from", &second]).exits(2);
    let _ = cli.apply(&["--from", &format!("{second},{url}")]).exits(0);

    broker.seed_topic("shop/orders/later", 4);
    cli.plan(&[]);
    let outcomes = json_lines(&cli.apply(&[]).exits(0));
    let undo =
        |from: &str| cli.run(&["undo", outcomes[0]["decision"].as_str().unwrap(), "--by", "anna", "--from", from]);
    assert!(undo(&second).exits(2).err.contains("ran on cluster"));
    // The request reaches the target, which cannot undo a trim.
    let reached = undo(&format!("{second},{url}"));
    assert!(reached.err.contains("permanently deleted"), "{reached:?}");
}

#[test]
fn configurations_of_different_systems_share_a_state_directory() {
    let (broker, cli) = crate::pulsar_admin_api::fixture::start(1);
    cli.configure("[targets.west]\nsystem = 'jetstream'\n");
    cli.succeed(PROTECT_WEST);
    cli.configure(&format!("[pulsar]\nname = 'east'\nmetadata = {:?}\n{ANY_SHARE}", broker.url()));
    cli.plan(&[]);
    assert_eq!(json_lines(&cli.apply(&[]).exits(0))[0]["status"], "done");
}
