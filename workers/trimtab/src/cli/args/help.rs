//! Lays out the help for a terminal. Completions and man pages use the unchanged definition, so they list everything.

mod groups;
mod short;

use clap::Command;
use clap::builder::Styles;

use crate::terminal::layout::Width;

/// The width of a standard terminal.
pub(super) const SCREEN: Width = Width(80);

/// The definition for `--help`, which groups the commands by task.
pub(crate) fn long() -> Command {
    let root = super::command();
    let commands = groups::describe_all(&root, width());
    // `all-args` would list the commands again.
    let template = format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{commands}\n\n{{all-args}}{{after-help}}");
    root.help_template(template).override_usage(groups::USAGE).mut_subcommands(|command| command.hide(true))
}

/// The definition for `-h`, in which the help of each command fits one screen.
pub(crate) fn short() -> Command {
    let (root, mut built) = (super::command(), super::command());
    built.build();
    shorten_subcommands(root, &built).override_help(groups::summarize(width()))
}

/// Only the built definition has the global flags and the usage of each command.
fn shorten_subcommands(parent: Command, built: &Command) -> Command {
    parent.mut_subcommands(|command| match built.find_subcommand(command.get_name()) {
        Some(built) => shorten_subcommands(command, built).override_help(short::summarize(built, width())),
        None => command,
    })
}

fn width() -> Width {
    Width(Width::of_stdout().0.min(SCREEN.0))
}

pub(super) fn heading(title: &str) -> String {
    let style = *Styles::default().get_header();
    format!("{style}{title}:{style:#}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_short_help_fits_one_screen() {
        let mut root = crate::cli::command();
        root.build();
        let (mut pending, mut texts) = (Vec::from_iter(root.get_subcommands()), vec![groups::summarize(SCREEN)]);
        while let Some(command) = pending.pop() {
            if command.get_name() != "help" {
                pending.extend(command.get_subcommands());
                texts.push(short::summarize(command, SCREEN));
            }
        }
        texts.retain(|text| text.lines().count() > short::ROWS || !text.lines().all(|line| SCREEN.fits(line)));
        assert!(texts.is_empty(), "{}", texts.join("\n\n"));
    }
}
