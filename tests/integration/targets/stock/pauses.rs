//! A ZooKeeper that pauses, but for less than a session timeout.

mod soak {
    use std::thread::scope;
    use std::time::Duration;

    use trimtab_events::Status;
    use trimtab_tests::pulsar::{Part, PulsarRig};
    use trimtab_tests::stock::StockCluster;
    use trimtab_tests::time::let_pass;

    use crate::stock::comparison::check_difference;
    use crate::stock::fixture::{Cli, Failures, check};
    use crate::stock::stale;

    /// A broker probes ZooKeeper every 2 s and waits 2 s for the answer, so it notices each such pause.
    const PAUSE: Duration = Duration::from_millis(4500);

    fn with_pauses<T: Send>(cluster: &mut StockCluster, work: impl FnOnce() -> T + Send) -> T {
        let zookeeper = cluster.rig.process(Part::ZooKeeper).unwrap();
        scope(|scope| {
            let working = scope.spawn(work);
            while !working.is_finished() {
                zookeeper.freeze().unwrap();
                let_pass(PAUSE);
                zookeeper.thaw().unwrap();
                let_pass(PAUSE);
            }
            working.join().unwrap()
        })
    }

    #[test]
    #[ignore = "needs Pulsar and, for 5.0, a JDK 21"]
    fn actions_outlast_pauses_of_zookeeper() {
        let mut cluster = StockCluster::start(PulsarRig::builder().two_brokers()).unwrap();
        let before = cluster.list().unwrap();
        let (web, from) = (cluster.rig.web(), format!("zk://{}", cluster.rig.zk()));
        let cli = Cli::new(&["--from", &from]);
        let plan = cli.plan(&["--namespace", "shop/ttl"]);
        assert_eq!(plan.actions.len(), 24, "{}", plan.document);

        let outcomes = with_pauses(&mut cluster, || cli.apply(&plan));
        let mut failures = Failures::default();
        for (topic, outcome) in outcomes {
            check!(failures, outcome.status == Status::Done, "{topic} is {:?}: {:?}", outcome.status, outcome.reasons);
        }
        check_difference(&mut failures, (&before, &cluster.list().unwrap()), &plan.actions, &[]);
        failures.assert_none();

        let source = ["--from", &from, "--ask-brokers"];
        with_pauses(&mut cluster, || stale::trims_and_moves_keep_each_other_and_the_idle_time(&web, &source));
    }
}
