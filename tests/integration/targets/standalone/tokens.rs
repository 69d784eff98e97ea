//! What a tenant admin can do with only a broker's address and a token.

use trimtab_tests::pulsar::standalone::StandaloneRig;

use super::fixture::{Fixture, planned};

#[test]
#[ignore = "needs Pulsar 5.0 and a JDK 21"]
fn tenant_admin_trims_with_the_tenant_option() {
    let mut fixture = Fixture::new(StandaloneRig::start_with_tokens().unwrap());
    fixture.create_namespace("orders");
    fixture.create_topic("orders/due", &[], &["done"]);
    fixture.create_topic("orders/backlog", &["slow"], &[]);
    fixture.unload_all();
    fixture.remove_retention("orders");
    let cli_of = |role| fixture.cli("").with_file("--token-file", &fixture.rig.token(role).unwrap());
    let (cli, before) = (cli_of("shop-admin"), fixture.stored());

    let refused = cli.run(&["plan"]);
    assert!(refused.code != 0 && refused.err.contains("--tenant NAME"), "{refused:?}");
    let stranger = cli_of("stranger").run(&["plan", "--tenant", "shop"]);
    assert!(stranger.code != 0 && stranger.err.contains("shop"), "{stranger:?}");

    let plan = cli.plan(&["--tenant", "shop"]);
    assert_eq!(planned(&plan), ["orders/due"], "{}", plan.document);
    assert_eq!((fixture.loaded(), fixture.stored()), (vec![], before));
    fixture.apply_exactly(&cli, &plan);
}
