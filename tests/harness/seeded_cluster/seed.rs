//! Seeds the cluster in three phases, each with a different clock.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{BULK, TOPICS};
use crate::java::{JavaClient, Shift, word};
use crate::pulsar::{Part, PulsarRig};
use crate::{eventually, now_ms};

/// The cluster while it is being seeded.
pub(super) struct Seeder {
    rig: PulsarRig,
    client: JavaClient,
    note: Value,
    step: Instant,
}

impl Seeder {
    pub(super) fn seed(folder: &Path) -> Result<Value> {
        let rig = PulsarRig::builder()
            .clock(Shift::days_ago(90))
            // Let the killed broker's session expire soon.
            .setting("metadataStoreSessionTimeoutMillis", "12000")
            .start()?;
        let mut seeder = Self { client: rig.client()?, rig, note: json!({}), step: Instant::now() };
        seeder.seed_90_days_ago()?;
        seeder.restart_with_clock(Shift::days_ago(8))?;
        seeder.seed_8_days_ago()?;
        seeder.restart_with_clock(Shift::NONE)?;
        seeder.seed_today()?;
        seeder.rig.save(&folder.join("state.tar.gz"))?;
        seeder.log_step("packed");
        seeder.note["made_ms"] = json!(now_ms());
        Ok(seeder.note)
    }

    fn log_step(&mut self, what: &str) {
        eprintln!("rig: seeding: {:5.1} s  {what}", self.step.elapsed().as_secs_f64());
        self.step = Instant::now();
    }

    /// Restarts the cluster with another clock.
    fn restart_with_clock(&mut self, clock: Shift) -> Result<()> {
        self.rig.stop_all()?;
        self.rig.set_clock(clock);
        for part in [Part::ZooKeeper, Part::Bookie, Part::Broker] {
            self.rig.start(part)?;
        }
        self.client = self.rig.client()?;
        self.log_step("restarted with another clock");
        Ok(())
    }

    fn rest(&self, method: &str, path: &str, json: Option<Value>) -> Result<()> {
        let text = json.map(|v| v.to_string());
        self.rig.rest(method, path, text.as_deref())?.ok().with_context(|| format!("{method} {path}"))?;
        Ok(())
    }

    fn create_namespace(&self, name: &str, retention: Option<(i64, i64)>) -> Result<()> {
        let policies = json!({ "bundles": { "numBundles": 1 } });
        self.rest("PUT", &format!("namespaces/attic/{name}"), Some(policies))?;
        if let Some((minutes, mb)) = retention {
            self.set_retention(&format!("namespaces/attic/{name}"), minutes, mb)?;
        }
        Ok(())
    }

    fn set_retention(&self, of: &str, minutes: i64, mb: i64) -> Result<()> {
        let json = json!({ "retentionTimeInMinutes": minutes, "retentionSizeInMB": mb });
        self.rest("POST", &format!("{of}/retention"), Some(json))
    }

    /// Runs commands for a topic in order, concurrently with those of other topics. `T` stands for the topic's name.
    fn run_in_background(&mut self, topic: &str, commands: &[&str]) -> Result<()> {
        let topic = word(&format!("attic/{topic}"));
        let lines: Vec<String> =
            commands.iter().map(|c| format!("bg {topic} {}", c.replace(" T", &format!(" {topic}")))).collect();
        self.client.run_all(lines.iter().map(String::as_str))?;
        Ok(())
    }

    /// Produces messages and consumes all of them with the subscription `s`.
    fn produce_and_consume(&mut self, topic: &str, count: u32, size: u32) -> Result<()> {
        let produce = format!("produce T {count} {size}");
        let consume = format!("consume T s {count}");
        self.run_in_background(topic, &["sub T s", &produce, &consume])
    }

    fn join(&mut self) -> Result<()> {
        self.client.run("join").map(drop)
    }

    fn seed_90_days_ago(&mut self) -> Result<()> {
        self.log_step("booted");
        self.policies()?;
        self.log_step("namespaces");
        self.seed_plain_topics()?;
        self.join()?;
        self.log_step("plain topics");
        self.seed_feature_topics()?;
        self.join()?;
        self.log_step("topics with features");
        self.seed_unlisted_ledgers()?;
        self.configure_features()?;
        self.log_step("finishing touches");
        // Stop the broker, so that nothing loads the topics again.
        self.rig.stop(Part::Broker)?;
        for kind in ["lz4", "zstd", "zlib", "snappy"] {
            let line = format!("compress attic/zip/persistent/{kind} {}", kind.to_uppercase());
            self.client.run(&line)?;
        }
        self.log_step("broker stopped, metadata compressed");
        Ok(())
    }

    fn policies(&self) -> Result<()> {
        const WEEK: i64 = 7 * 24 * 60;
        let far = json!({ "serviceUrl": "http://127.0.0.1:1", "brokerServiceUrl": "pulsar://127.0.0.1:1" });
        self.rest("PUT", "clusters/far", Some(far))?;
        let tenant = json!({ "allowedClusters": ["rig", "far"], "adminRoles": ["attic-admin"] });
        self.rest("PUT", "tenants/attic", Some(tenant))?;
        for name in ["bare", "ttl", "quota", "agequota", "expiry", "halfgone"] {
            self.create_namespace(name, None)?;
        }
        for name in [
            "week", "ttlweek", "topical", "names", "parts", "dedup", "compact", "txn", "schema", "repl", "offload",
            "delayed", "odd", "lost", "zip", "recent", "live", "crash", "orphans", "bulk",
        ] {
            self.create_namespace(name, Some((WEEK, -1)))?;
        }
        // Functions workers keep their topics in this namespace.
        self.set_retention("namespaces/public/default", -1, -1)?;
        self.create_namespace("zero", Some((0, 0)))?;
        self.create_namespace("size", Some((-1, 1)))?;
        self.create_namespace("shrunk", Some((-1, -1)))?;
        self.create_namespace("either", Some((WEEK, 2)))?;
        self.create_namespace("forever", Some((-1, -1)))?;
        self.rest("POST", "namespaces/attic/ttl/messageTTL", Some(json!(86_400)))?;
        self.rest("POST", "namespaces/attic/ttlweek/messageTTL", Some(json!(86_400)))?;
        self.rest(
            "POST",
            "namespaces/attic/quota/backlogQuota?backlogQuotaType=destination_storage",
            Some(json!({ "limitSize": 50_000, "policy": "consumer_backlog_eviction" })),
        )?;
        self.rest(
            "POST",
            "namespaces/attic/agequota/backlogQuota?backlogQuotaType=message_age",
            Some(json!({ "limitTime": 3600, "policy": "consumer_backlog_eviction" })),
        )?;
        self.rest("POST", "namespaces/attic/expiry/subscriptionExpirationTime", Some(json!(30 * 24 * 60)))?;
        self.rest("POST", "namespaces/attic/dedup/deduplication", Some(json!(true)))?;
        self.rest("PUT", "persistent/attic/parts/p/partitions", Some(json!(3)))?;
        self.rest("PUT", "persistent/attic/parts/stray/partitions", Some(json!(2)))?;
        self.rest("PUT", "persistent/attic/odd/empty", None)?;
        self.rest("PUT", "persistent/attic/odd/shadow-source", None)?;
        let shadow = json!({ "PULSAR.SHADOW_SOURCE": "persistent://attic/odd/shadow-source" });
        self.rest("PUT", "persistent/attic/odd/shadow", Some(shadow))
    }

    fn seed_plain_topics(&mut self) -> Result<()> {
        for name in [
            "bare/consumed",
            "zero/consumed",
            "week/caught-up",
            "forever/caught-up",
            "size/small",
            "topical/short",
            "topical/long",
            "topical/ttl",
            "odd/terminated",
            "lost/first",
            "halfgone/t",
            "offload/t",
            "live/mixed",
            "orphans/plain",
            "orphans/with-cursor",
        ] {
            self.produce_and_consume(name, 45, 1000)?;
        }
        for name in ["size/big", "shrunk/big", "either/big"] {
            self.produce_and_consume(name, 45, 100_000)?;
        }
        for name in ["week/exact", "lost/last"] {
            self.produce_and_consume(name, 40, 1000)?;
        }
        self.produce_and_consume("week/tiny", 5, 1000)?;
        self.run_in_background("topical/ttl", &["sub T gone"])?;
        self.run_in_background("bare/backlog", &["sub T s", "produce T 45 1000", "consume T s 12"])?;
        for name in ["bare/nosubs", "week/nosubs"] {
            self.run_in_background(name, &["produce T 45 1000"])?;
        }
        self.run_in_background(
            "week/lagging",
            &["sub T s", "sub T slow", "produce T 45 1000", "consume T s 45", "consume T slow 15"],
        )?;
        self.run_in_background("week/abandoned", &["sub T s", "sub T gone", "produce T 45 1000", "consume T s 45"])?;
        for name in ["week/holes", "zip/lz4", "zip/zstd", "zip/zlib", "zip/snappy"] {
            let consume = "consume T s 45 type=Shared ack=odd";
            self.run_in_background(name, &["sub T s", "produce T 45 1000", consume])?;
        }
        self.run_in_background("week/boundary", &["sub T s", "produce T 45 1000", "consume T s 20"])?;
        for name in ["ttl/abandoned", "ttlweek/abandoned"] {
            self.run_in_background(name, &["sub T gone", "produce T 45 1000"])?;
        }
        for name in ["quota/abandoned", "agequota/abandoned", "expiry/abandoned"] {
            self.run_in_background(name, &["sub T gone", "produce T 30 1000"])?;
        }
        for t in TOPICS.iter().filter(|t| t.name.starts_with("names/")) {
            if t.stale.is_empty() {
                self.produce_and_consume(t.name, 25, 300)?;
            } else {
                let subs: Vec<String> = t.stale.iter().map(|s| format!("sub T {}", word(s))).collect();
                let subs: Vec<&str> = subs.iter().map(String::as_str).collect();
                self.run_in_background(t.name, &subs)?;
                self.run_in_background(t.name, &["produce T 15 300"])?;
            }
        }
        for i in 0..BULK {
            self.produce_and_consume(&format!("bulk/t{i:03}"), 35, 500)?;
        }
        Ok(())
    }

    fn seed_feature_topics(&mut self) -> Result<()> {
        for (name, count) in [("parts/p", 90), ("parts/stray", 60)] {
            let produce = format!("produce T {count} 1000");
            let consume = format!("consume T s {count} type=Shared");
            self.run_in_background(name, &["sub T s", &produce, &consume])?;
        }
        self.produce_and_consume("dedup/t", 65, 1000)?;
        self.run_in_background("compact/t", &["sub T s", "produce T 45 1000 keys=5", "consume T s 45"])?;
        self.run_in_background(
            "txn/t",
            &[
                "sub T s",
                "txn-produce T 15 commit",
                "txn-produce T 15 abort",
                "produce T 15 1000",
                "txn-ack T s 12 commit",
                "txn-ack T s 1 abort",
            ],
        )?;
        self.run_in_background(
            "schema/t",
            &["sub T s", "produce T 15 0 schema=1", "produce T 15 0 schema=2", "consume T s 30"],
        )?;
        self.produce_and_consume("repl/t", 25, 1000)?;
        self.run_in_background("odd/shadow-source", &["sub T s", "produce T 25 1000"])?;
        self.client.run("bg np sub non-persistent://attic/odd/fleeting s")?;
        for name in ["assignments", "metadata", "coordinate"] {
            let line = format!("bg {name} produce public/default/functions-{name} 12 200");
            self.client.run(&line)?;
        }
        Ok(())
    }

    /// Creates ledgers as crashed writers and other applications leave them.
    fn seed_unlisted_ledgers(&mut self) -> Result<()> {
        const ML: &str = "application=pulsar component=managed-ledger pulsar/managed-ledger";
        let orphans = [
            format!("3 close {ML}=attic/week/persistent/caught-up"),
            format!("3 close {ML}=attic/bare/persistent/never-was"),
            format!("2 close {ML}=attic/week/persistent/caught-up pulsar/cursor=s"),
            "1 close application=pulsar component=schema pulsar/schemaId=attic/schema/t".into(),
            "2 close application=pulsar component=compacted-ledger \
             pulsar/compactedTopic=persistent://attic/compact/t pulsar/compactedTo=x"
                .into(),
            "2 close application=pulsar component=delayed-index-bucket \
             pulsar/delayedIndexBucketKey=%23pulsar.internal.delayed.bucket_1_2 \
             pulsar/delayedIndexTopic=persistent://attic/delayed/t pulsar/delayedIndexCursor=s"
                .into(),
        ];
        self.create_ledgers("orphans", &orphans)?;
        self.create_ledgers("open", &[format!("3 open {ML}=attic/week/persistent/lagging")])?;
        let foreign = ["3 close application=backup component=archive".to_owned(), "3 close".into(), "1 open".into()];
        self.create_ledgers("foreign", &foreign)
    }

    fn create_ledgers(&mut self, kind: &str, which: &[String]) -> Result<()> {
        let mut ids: Vec<i64> = Vec::new();
        for what in which {
            ids.push(self.client.run(&format!("ledger {what}"))?.parse()?);
        }
        let list = self.note.as_object_mut().context("the note is not an object")?;
        let list = list.entry(kind).or_insert_with(|| json!([]));
        list.as_array_mut().context("not a list")?.extend(ids.into_iter().map(Value::from));
        Ok(())
    }

    fn configure_features(&mut self) -> Result<()> {
        // Set replication while the topic is loaded: loading it would wait for the unreachable cluster.
        self.rest("POST", "namespaces/attic/repl/replication", Some(json!(["rig", "far"])))?;
        self.set_retention("persistent/attic/topical/short", 60, -1)?;
        self.set_retention("persistent/attic/topical/long", -1, -1)?;
        self.rest("POST", "persistent/attic/topical/ttl/messageTTL?messageTTL=3600", None)?;
        self.rest("PUT", "persistent/attic/compact/t/compaction", None)?;
        self.rest("POST", "persistent/attic/odd/terminated/terminate", None)?;
        let shadows = json!(["persistent://attic/odd/shadow"]);
        self.rest("PUT", "persistent/attic/odd/shadow-source/shadowTopics", Some(shadows))?;
        let stats = self.rig.rest("GET", "persistent/attic/offload/t/internalStats", None)?;
        let stats = stats.ok()?.json()?;
        let last = stats["lastConfirmedEntry"].as_str().context("no last entry")?;
        let (ledger, _) = last.split_once(':').context("not a position")?;
        let upto = json!({ "ledgerId": ledger.parse::<i64>()?, "entryId": 0 });
        self.rest("PUT", "persistent/attic/offload/t/offload", Some(upto))?;
        // The broker creates the replicator's cursor asynchronously, at the topic's end at that time.
        eventually!(
            "the replicator's cursor",
            self.client.run("ls /managed-ledgers/attic/repl/persistent/t")?,
            |cursors| cursors.contains("pulsar.repl.far")
        );
        self.client.run_all(["produce attic/repl/t 20 1000", "consume attic/repl/t s 20"])?;
        for job in ["offload/t/offload", "compact/t/compaction"] {
            eventually!(job, self.get(job)?, |reply| reply["status"] == "SUCCESS");
        }
        Ok(())
    }

    /// Reads an admin resource of a topic.
    fn get(&self, path: &str) -> Result<Value> {
        self.rig.rest("GET", &format!("persistent/attic/{path}"), None)?.ok()?.json()
    }

    /// A cursor's position in the broker's memory, and the last one in its cursor ledger.
    fn positions(&mut self, topic: &str, cursor: &str) -> Result<(Value, Result<String>)> {
        let stats = &self.get(&format!("{topic}/internalStats"))?["cursors"][cursor];
        let command = format!("stored-position {} {}", stats["cursorLedger"], stats["cursorLedgerLastEntry"]);
        Ok((stats["markDeletePosition"].clone(), self.client.run(&command)))
    }

    fn seed_8_days_ago(&mut self) -> Result<()> {
        self.produce_and_consume("live/mixed", 45, 1000)?;
        self.produce_and_consume("recent/eight-days", 15, 100_000)?;
        self.join()?;
        // A broker that stops drops the acknowledgements that wait for a new cursor ledger.
        for topic in ["live/mixed", "recent/eight-days"] {
            let path = format!("{topic}/internalStats");
            eventually!("an open cursor ledger", self.get(&path)?, |stats| stats["cursors"]["s"]["state"] == "Open");
        }
        self.log_step("eight days ago");
        Ok(())
    }

    fn seed_today(&mut self) -> Result<()> {
        // This policy is set while the topic is not loaded.
        self.set_retention("namespaces/attic/shrunk", -1, 2)?;
        self.produce_and_consume("live/mixed", 15, 1000)?;
        self.produce_and_consume("live/fresh", 25, 1000)?;
        let delayed = ["sub T s", "produce T 30 500 delay=86400000", "hold delayed T s"];
        self.run_in_background("delayed/t", &delayed)?;
        self.run_in_background(
            "crash/t",
            &["sub T s", "sub T slow", "produce T 45 1000", "consume T s 42", "consume T slow 5"],
        )?;
        self.join()?;
        // The broker indexes delayed messages only while a consumer is connected.
        let node = "/managed-ledgers/attic/delayed/persistent/t/s";
        eventually!(
            "a bucket of delayed messages",
            String::from_utf8_lossy(&self.client.get(node)?).into_owned(),
            |cursor| cursor.contains("pulsar.internal.delayed.bucket")
        );
        self.client.run("release delayed")?;
        for cursor in ["s", "slow"] {
            let _ = eventually!("a flushed cursor", self.positions("crash/t", cursor)?, |(current, stored)| {
                stored.as_ref().is_ok_and(|stored| current == stored)
            });
        }
        self.log_step("today's topics");
        self.damage_metadata()?;
        self.rig.kill9(Part::Broker)?;
        // The killed broker stays leader and owner until its session expires.
        eventually!("no registered broker", self.client.run("ls /loadbalance/brokers")?, |brokers| brokers.is_empty());
        self.log_step("damaged, broker killed");
        self.rig.stop_all()
    }

    fn damage_metadata(&mut self) -> Result<()> {
        const ML: &str = "application=pulsar component=managed-ledger pulsar/managed-ledger";
        // Topics whose nodes were deleted but whose ledgers remain.
        let base = "/managed-ledgers/attic/orphans/persistent";
        for name in ["plain", "with-cursor"] {
            let listed = self.client.listed(&format!("attic/orphans/persistent/{name}"))?;
            let ids = listed.into_iter().map(|ledger| Value::from(ledger.id));
            self.note["orphans"].as_array_mut().context("no list of orphans")?.extend(ids);
            self.client.run(&format!("rm {base}/{name}/s"))?;
            self.client.run(&format!("rm {base}/{name}"))?;
        }
        self.client.run_all([
            // listed ledgers that BookKeeper has lost
            "rm-listed attic/lost/persistent/first first",
            "rm-listed attic/lost/persistent/last last",
            "rm /admin/partitioned-topics/attic/parts/persistent/stray",
            // half deleted: the policies are gone, the topics are not
            "rm /admin/policies/attic/halfgone",
            // a legacy name from before Pulsar 2.0: property, cluster, namespace
            "put /managed-ledgers/oldprop/rig/oldns/persistent/legacy",
            "put /managed-ledgers/attic/odd/persistent/zero-bytes",
        ])?;
        self.create_ledgers(
            "young",
            &[format!("0 open {ML}=attic/live/persistent/mixed"), format!("0 open {ML}=attic/live/persistent/not-yet")],
        )
    }
}
