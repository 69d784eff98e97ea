//! The server.properties of a node.

use std::path::PathBuf;

use crate::ports::Port;

/// Internal topics that a single broker can host, as in the server.properties that Kafka ships.
const ONE_REPLICA: &[&str] = &[
    "offsets.topic.replication.factor=1",
    "transaction.state.log.replication.factor=1",
    "transaction.state.log.min.isr=1",
    "share.coordinator.state.topic.replication.factor=1",
    "share.coordinator.state.topic.min.isr=1",
];

/// Few partitions, threads and buffers, for a fast start.
pub(super) const SMALL: &[&str] = &[
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=2",
    "group.initial.rebalance.delay.ms=0",
    "num.network.threads=2",
    "num.io.threads=4",
    "log.cleaner.dedupe.buffer.size=4194304",
    "auto.create.topics.enable=false",
];

/// Files do not change while a test reads them, and only a clean shutdown writes a recovery point.
pub(super) const NO_BACKGROUND_TASKS: &[&str] = &[
    "log.retention.check.interval.ms=86400000",
    "log.cleaner.backoff.ms=86400000",
    "log.flush.offset.checkpoint.interval.ms=86400000",
    "log.flush.start.offset.checkpoint.interval.ms=86400000",
    "log.initial.task.delay.ms=86400000",
];

/// What a node does in its cluster.
#[derive(Clone, Debug)]
pub enum Role {
    /// KRaft broker and controller in one process, with id 1.
    Combined,
    /// The only KRaft controller, with id 0.
    Controller,
    /// A KRaft broker.
    Broker {
        /// The node id, from 1.
        id: u32,
        /// The address of the [`Role::Controller`].
        controller: String,
    },
    /// A broker in ZooKeeper mode, with id 1.
    ZooKeeperBroker {
        /// The address of ZooKeeper.
        zookeeper: String,
    },
}

pub(super) fn server_properties(role: &Role, log_dirs: &[PathBuf], ports: &(Port, Port), more: &[String]) -> String {
    let (own_client, own_controller) = (ports.0.address(), ports.1.address());
    let (for_clients, for_brokers) = (format!("PLAINTEXT://{own_client}"), format!("CONTROLLER://{own_controller}"));
    let kraft = |roles: &str, id: u32, voter: String, listeners: &str| {
        vec![
            format!("process.roles={roles}"),
            format!("node.id={id}"),
            format!("controller.quorum.voters={voter}"),
            format!("listeners={listeners}"),
            "controller.listener.names=CONTROLLER".to_owned(),
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT".to_owned(),
        ]
    };
    let mut lines = match role {
        Role::Combined => {
            kraft("broker,controller", 1, format!("1@{own_controller}"), &format!("{for_clients},{for_brokers}"))
        }
        Role::Controller => kraft("controller", 0, format!("0@{own_controller}"), &for_brokers),
        Role::Broker { id, controller } => kraft("broker", *id, format!("0@{controller}"), &for_clients),
        Role::ZooKeeperBroker { zookeeper } => {
            vec!["broker.id=1".to_owned(), format!("zookeeper.connect={zookeeper}"), format!("listeners={for_clients}")]
        }
    };
    if !matches!(role, Role::Controller) {
        lines.push(format!("advertised.listeners={for_clients}"));
    }
    let dirs: Vec<String> = log_dirs.iter().map(|dir| dir.display().to_string()).collect();
    lines.push(format!("log.dirs={}", dirs.join(",")));
    lines.extend(ONE_REPLICA.iter().map(|line| (*line).to_owned()));
    lines.extend_from_slice(more);
    lines.join("\n") + "\n"
}
