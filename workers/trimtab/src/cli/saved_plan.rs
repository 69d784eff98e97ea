//! A plan file that `show` or `apply` has read and validated.

use trimtab_events::{Decision, PlanDocument};
use trimtab_runtime::internal::systems::{BOOKKEEPER, HEDWIG, JETSTREAM, Profile};
use trimtab_scanner::internal::view::{Detail, ItemSummary, PlanView};
use trimtab_scanner::internal::{PlanFile, ReadError};

pub(super) struct SavedPlan {
    pub(super) file: PlanFile,
    pub(super) head: PlanDocument,
    pub(super) items: ItemSummary,
    pub(super) system: &'static Profile,
}

impl SavedPlan {
    /// Decodes every item, so that no action of a damaged file runs.
    pub(super) fn decode(file: PlanFile) -> Result<SavedPlan, ReadError> {
        let (head, mut items) = (file.head()?, ItemSummary::default());
        let mut system = head.plan.survey.is_some().then_some(BOOKKEEPER);
        for item in file.items() {
            let item = item?;
            system = system.or_else(|| Profile::of_subject(&item.subject));
            items.add(&item);
        }
        let is_named =
            |system: &&Profile| head.plan.target == system.name || head.plan.cluster.starts_with(system.name);
        let system = system.or_else(|| [JETSTREAM, HEDWIG].into_iter().find(is_named)).unwrap_or_default();
        Ok(SavedPlan { file, head, items, system })
    }

    pub(super) fn view(&self, detail: Detail) -> PlanView<'_> {
        let PlanDocument { plan, notes } = &self.head;
        PlanView { plan, notes, items: &self.items, backlogs: &[], system: self.system, detail }
    }

    pub(super) fn decisions(&self) -> impl Iterator<Item = anyhow::Result<Decision>> {
        self.file.items().filter_map(|item| item.map(|item| item.decision).map_err(Into::into).transpose())
    }
}
