//! Writes the twins to both clusters with the clock set back 40 days.

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value::{self, Null};
use serde_json::json;

use super::Replication::{Lagging, MovedAway, OneWay, Removed, TwoWay};
use super::{ARCHIVES, Case, Clusters, Cursor, Feature, Policy, TopicCase, Twin, WEST, builder_with};
use crate::eventually;
use crate::java::Shift;
use crate::pulsar::{CLUSTER as EAST, Part, PulsarRig, Version};
use crate::stock::StockCluster;

const MESSAGES: u32 = 25;
/// The messages that a lagging cursor has acknowledged.
const ACKNOWLEDGED: u32 = 15;
const THREADS: usize = 8;

/// The seeding brokers run no check, so the result does not depend on how long seeding takes.
const SETTINGS: [(&str, &str); 9] = [
    ("enableShadowTopics", "true"),
    ("brokerDeleteInactiveTopicsEnabled", "false"),
    ("backlogQuotaCheckEnabled", "false"),
    ("brokerServiceCompactionMonitorIntervalInSeconds", "0"),
    ("brokerDeduplicationSnapshotFrequencyInSeconds", "0"),
    ("brokerDeduplicationEntriesInterval", "15"),
    ("defaultRetentionTimeInMinutes", "-1"),
    ("defaultRetentionSizeInMB", "-1"),
    ("brokerShutdownTimeoutMs", "300000"),
];

/// One topic of one twin.
struct Seeded<'a> {
    /// `tenant/namespace/topic`.
    name: String,
    case: &'a Case,
    topic: &'a TopicCase,
}

pub(super) fn seed(version: Version, cases: &[Case], directory: &Path) -> Result<()> {
    let builder = builder_with(&SETTINGS).clock(Shift::days_ago(40));
    let mut clusters = Clusters::boot(version, builder.clone(), builder)?;
    clusters.introduce("PUT")?;
    for twin in Twin::COMPARED.into_iter().chain([Twin::Interrupted]) {
        for cluster in clusters.both() {
            cluster.admin("PUT", &format!("tenants/{}", twin.tenant()), json!({ "allowedClusters": [EAST, WEST] }))?;
        }
    }
    let namespaces: Vec<_> = cases.iter().flat_map(|case| case.twins.iter().map(move |twin| (case, *twin))).collect();
    let topics = namespaces.iter().flat_map(|&(case, twin)| {
        case.named_topics().map(move |(name, topic)| Seeded { name: format!("{}/{name}", twin.tenant()), case, topic })
    });
    let (lagging, current): (Vec<_>, Vec<_>) =
        topics.partition(|seeded| matches!(seeded.case.replication, Some(Lagging | Removed)));

    let Clusters { east, west } = &mut clusters;
    concurrently(&namespaces, |(case, twin)| create_namespace(&east.rig, &west.rig, case, &case.namespace(*twin)))?;
    for (topics, messages) in [(&current, MESSAGES), (&lagging, ACKNOWLEDGED)] {
        concurrently(topics, |seeded| seeded.create(&east.rig))?;
        produce(east, topics, messages)?;
        concurrently(topics, |seeded| seeded.wait_for_replication(&east.rig))?;
    }
    concurrently(&current, |seeded| seeded.finish(&east.rig))?;
    west.rig.stop(Part::Broker)?;
    produce(east, &lagging, MESSAGES - ACKNOWLEDGED)?;
    concurrently(&lagging, |seeded| seeded.finish(&east.rig))?;
    for (case, twin) in namespaces.iter().filter(|(case, _)| case.policies.contains(&Policy::Migrated)) {
        east.admin("POST", &format!("namespaces/{}/migration", case.namespace(*twin)), json!(true))?;
    }
    east.rig.stop(Part::Broker)?;
    namespaces.iter().try_for_each(|(case, twin)| edit_metadata(&mut clusters, case, &case.namespace(*twin)))?;

    for (cluster, archive) in clusters.both().into_iter().zip(ARCHIVES) {
        cluster.rig.stop_all()?;
        cluster.rig.save(&directory.join(archive))?;
    }
    Ok(())
}

fn create_namespace(east: &PulsarRig, west: &PulsarRig, case: &Case, name: &str) -> Result<()> {
    let create = |rig: &PulsarRig, clusters: &[&str], policies: &[Policy]| {
        let body = json!({ "bundles": { "numBundles": case.bundles }, "replication_clusters": clusters });
        rig.admin("PUT", &format!("namespaces/{name}"), body)?;
        let mut requests = policies.iter().filter_map(|policy| policy.namespace_request());
        requests.try_for_each(|(path, body)| rig.admin("POST", &format!("namespaces/{name}/{path}"), body).map(drop))
    };
    match case.replication {
        Some(TwoWay | Lagging | Removed) => create(west, &[EAST, WEST], &case.policies)?,
        Some(OneWay | MovedAway) => create(west, &[WEST], &[])?,
        None if case.has(Feature::Replicated) => create(west, &[WEST], &[])?,
        None => {}
    }
    create(east, if replicates_while_seeding(case) { &[EAST, WEST] } else { &[EAST] }, &case.policies)
}

fn replicates_while_seeding(case: &Case) -> bool {
    !matches!(case.replication, None | Some(MovedAway))
}

fn produce(cluster: &mut StockCluster, topics: &[Seeded<'_>], messages: u32) -> Result<()> {
    topics.chunks(THREADS).try_for_each(|chunk| {
        let names: Vec<_> = chunk.iter().map(|seeded| seeded.name.as_str()).collect();
        cluster.client.run(&format!("produce {} {messages}", names.join(","))).map(drop)
    })
}

/// Makes the changes that a loaded topic would react to.
fn edit_metadata(Clusters { east, west }: &mut Clusters, case: &Case, name: &str) -> Result<()> {
    let set = |cluster: &mut StockCluster, (key, value): (&str, Value)| {
        let path = format!("/admin/policies/{name}");
        let mut policies: Value = serde_json::from_slice(&cluster.client.get(&path)?)?;
        policies[key] = value;
        cluster.client.put(&path, policies.to_string().as_bytes())
    };
    case.policies.iter().filter_map(|policy| policy.late_field()).try_for_each(|field| set(east, field))?;
    let only = |cluster: &str| ("replication_clusters", json!([cluster]));
    match case.replication {
        Some(Removed) => set(east, only(EAST)).and(set(west, only(WEST))),
        Some(MovedAway) => set(east, only(WEST)),
        _ => Ok(()),
    }
}

impl Seeded<'_> {
    fn create(&self, rig: &PulsarRig) -> Result<()> {
        let path = format!("persistent/{}", self.name);
        match self.topic.feature {
            Some(Feature::Partitioned) => rig.admin("PUT", &format!("{path}/partitions"), json!(1))?,
            _ => rig.admin("PUT", &path, Null)?,
        };
        for cursor in &self.topic.cursors {
            let replicated = *cursor == Cursor::Replicated;
            self.call(rig, "PUT", &format!("subscription/{}?replicated={replicated}", cursor.name()), Null)?;
        }
        if self.topic.feature == Some(Feature::Replicated) {
            self.call(rig, "POST", "replication", json!([EAST, WEST]))?;
        }
        self.wait_for_replication(rig)
    }

    fn wait_for_replication(&self, rig: &PulsarRig) -> Result<()> {
        if replicates_while_seeding(self.case) || self.topic.feature == Some(Feature::Replicated) {
            self.wait_for(rig, "stats", |stats| stats["replication"][WEST]["replicationBacklog"] == 0)?;
        }
        Ok(())
    }

    fn finish(&self, rig: &PulsarRig) -> Result<()> {
        for cursor in &self.topic.cursors {
            let skip = match cursor {
                Cursor::Consumed => "skip_all".into(),
                Cursor::Behind | Cursor::Replicated => format!("skip/{ACKNOWLEDGED}"),
                Cursor::Unread => continue,
            };
            self.call(rig, "POST", &format!("subscription/{}/{skip}", cursor.name()), Null)?;
        }
        self.add_feature(rig)?;
        for (policies, is_global) in [(&self.topic.local, false), (&self.topic.global, true)] {
            for policy in policies {
                let (path, body) = policy.topic_request().with_context(|| format!("{policy:?} is no topic policy"))?;
                let separator = if path.contains('?') { '&' } else { '?' };
                let path = format!("persistent/{}/{path}{separator}isGlobal={is_global}", self.name);
                rig.admin("POST", &path, body)?;
            }
        }
        Ok(())
    }

    fn add_feature(&self, rig: &PulsarRig) -> Result<()> {
        let run_job = |job: &str, body: Value| {
            self.call(rig, "PUT", job, body)?;
            self.wait_for(rig, job, |job| job["status"] == "SUCCESS")
        };
        match self.topic.feature {
            Some(Feature::Terminated) => self.call(rig, "POST", "terminate", Null).map(drop),
            Some(Feature::Compacted) => run_job("compaction", Null),
            Some(Feature::Offloaded) => {
                let stats = self.call(rig, "GET", "internalStats", Null)?;
                run_job("offload", json!({ "ledgerId": stats["ledgers"][2]["ledgerId"], "entryId": 0 }))
            }
            Some(Feature::Shadowed) => {
                let source = format!("persistent://{}", self.name);
                let properties = json!({ "PULSAR.SHADOW_SOURCE": source });
                rig.admin("PUT", &format!("persistent/{}-shadow", self.name), properties)?;
                self.call(rig, "PUT", "shadowTopics", json!([format!("{source}-shadow")]))?;
                self.wait_for(rig, "internalStats", |stats| stats["cursors"].to_string().contains("-shadow"))
            }
            Some(Feature::Partitioned | Feature::Replicated) | None => Ok(()),
        }
    }

    fn wait_for(&self, rig: &PulsarRig, path: &str, accepts: impl Fn(&Value) -> bool) -> Result<()> {
        eventually!(format!("{}/{path}", self.name), self.call(rig, "GET", path, Null)?, |answer| accepts(answer));
        Ok(())
    }

    fn call(&self, rig: &PulsarRig, method: &str, path: &str, body: Value) -> Result<Value> {
        let reply = rig.admin(method, &format!("persistent/{}/{path}", self.topic.stored_name(&self.name)), body)?;
        if method == "GET" { reply.json() } else { Ok(Null) }
    }
}

fn concurrently<T: Sync>(items: &[T], work: impl Fn(&T) -> Result<()> + Sync) -> Result<()> {
    std::thread::scope(|scope| {
        let shares = items.chunks(items.len().div_ceil(THREADS).max(1));
        let threads: Vec<_> = shares.map(|share| scope.spawn(|| share.iter().try_for_each(&work))).collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}
