//! Compares a new protection with the current plan and the cluster.

use trimtab_events::names::{Pattern, PatternSet};
use trimtab_events::split_subscriber;
use trimtab_state::internal::check_name;
use trimtab_target_api::Inventory;

use crate::Console;

impl Console {
    /// A message for the user who protected `subject`, unless it covers an action of the current plan.
    pub(crate) async fn check_protection(&self, subject: &str) -> Option<String> {
        let inventory = self.plan_runner.inventory()?;
        let in_plan = self.matches_action(inventory, subject).await;
        if in_plan == Some(true) {
            return None;
        }
        let unused = || format!("{subject:?} exists in the cluster, but matches no action of the current plan");
        check_name(inventory, subject).await.warning(subject).or_else(|| in_plan.map(|_| unused()))
    }

    /// `None` if that is unknown.
    async fn matches_action(&self, inventory: &dyn Inventory, subject: &str) -> Option<bool> {
        let (index, aliases) = (self.plan_runner.latest()?, inventory.aliases());
        let patterns = PatternSet::new(vec![(Pattern::parse_lenient(subject), ())]).ok()?;
        let matches = move |name: &str| {
            let (log, subscriber) = split_subscriber(name).unzip();
            let found = patterns.matching(log.unwrap_or(name), &aliases);
            found.iter().any(|(pattern, ())| pattern.covers_subscription(subscriber.as_deref()))
        };
        self.blocking(move || index.acts_on(matches)).await.ok()
    }
}
