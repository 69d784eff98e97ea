//! What a reviewer reads about a plan. The command line and the console lay out the same content.
//!
//! The text contains names as the target gave them, so each layout must escape it.

mod actions;
mod backlogs;
mod findings;
mod losses;
mod rest;
mod result;
mod rules;

use trimtab_events::internal::units::show_size as size;
use trimtab_events::{Plan, PlanItem, PlanNotes};
use trimtab_policy::internal::load::advice::UnsecuredHolds;
use trimtab_runtime::internal::systems::Profile;

pub use self::actions::{Action, Actions};
pub use self::backlogs::describe_backlogs;
use self::findings::Findings;
pub use self::losses::{Losses, count_unacknowledged};
pub use self::rest::describe_accounting;
pub use self::result::{count_once, describe_proposed, describe_storage};

/// A part of a section.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Block {
    /// A statement.
    Point(String),
    /// A size, and what it is the size of.
    Amount(String, String),
    /// More about the preceding point or amount.
    Note(String),
    /// A paragraph that stands apart.
    Paragraph(String),
    /// Lines to copy.
    Code(String),
    /// A table.
    Table {
        /// The titles of the columns.
        header: Vec<String>,
        /// The indexes of the columns with amounts.
        numeric: &'static [usize],
        /// The cells.
        rows: Vec<Vec<String>>,
    },
}

/// How much a view lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// About one screen.
    Brief,
    /// Everything that the summary has.
    Full,
}

impl Detail {
    fn limit(self, brief: usize) -> usize {
        if self == Detail::Brief { brief } else { usize::MAX }
    }
}

/// What a view needs to know about the items of a plan. Its size does not depend on their number.
#[derive(Debug, Default)]
pub struct ItemSummary {
    /// The totals and the largest of the actions.
    pub actions: Actions,
    /// What they discard.
    pub losses: Losses,
    /// The protections that Pulsar's policies do not secure.
    pub unsecured: UnsecuredHolds,
    findings: Findings,
}

impl ItemSummary {
    /// Adds the next item.
    pub fn add(&mut self, item: &PlanItem) {
        self.unsecured.add(item);
        match &item.decision {
            Some(decision) => {
                self.actions.add(item, decision);
                self.losses.add(decision);
            }
            None => self.findings.add(item),
        }
    }
}

/// A plan as it is shown.
#[derive(Clone, Copy)]
pub struct PlanView<'a> {
    /// The plan. Its items are not read.
    pub plan: &'a Plan,
    /// Its optional fields.
    pub notes: &'a PlanNotes,
    /// Its items.
    pub items: &'a ItemSummary,
    /// The result of [`describe_backlogs`]. A plan file does not have them.
    pub backlogs: &'a [Block],
    /// The system whose terms are used.
    pub system: &'a Profile,
    /// How much is listed.
    pub detail: Detail,
}

/// The title of [`Losses::describe`].
pub const LOSSES_TITLE: &str = "What would be lost";
/// The title of [`PlanView::rest`].
pub const REST_TITLE: &str = "What holds the rest";

fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

/// The first lines of a list, and the number of all.
#[derive(Debug, Clone, Default)]
struct Listing {
    lines: Vec<String>,
    count: usize,
}

impl Listing {
    const MAX_LINES: usize = 20;

    fn add(&mut self, subject: &str, message: &str) {
        self.count += 1;
        if self.lines.len() < Self::MAX_LINES {
            self.lines.push(format!("{subject}: {message}"));
        }
    }

    fn notes(&self, limit: usize) -> impl Iterator<Item = Block> {
        let more = self.count - self.lines.len().min(limit);
        self.lines.iter().take(limit).cloned().chain((more > 0).then(|| format!("… and {more} more"))).map(Block::Note)
    }
}
