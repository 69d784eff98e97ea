//! The command that continues what this process has done.

use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use trimtab_scanner::internal::{Excess, PlanDigest};
use trimtab_state::caps::Caps;

use crate::cli::table::print_text;
use crate::terminal::layout::Width;
use crate::wiring;

/// A flag, and its value if it takes one.
pub(crate) type Flag = (String, Option<String>);

/// A command line to print.
#[derive(Clone)]
pub(crate) struct NextCommand {
    /// The command's name and its operands.
    words: Vec<String>,
    pub(crate) flags: Vec<Flag>,
    /// Whether another process could not read the operand.
    names_pipe: bool,
}

impl NextCommand {
    pub(crate) fn new(names: &[&str]) -> NextCommand {
        let words = ["trimtab"].iter().chain(names).map(|&word| word.to_owned()).collect();
        NextCommand { words, flags: Vec::new(), names_pipe: false }
    }

    /// A command with every flag of this process that it accepts too, without the credentials in URLs.
    pub(crate) fn as_typed(names: &[&str]) -> NextCommand {
        NextCommand { flags: typed_flags(names, Path::new("")), ..NextCommand::new(names) }
    }

    /// [`NextCommand::as_typed`] for any working directory.
    pub(crate) fn with_absolute_paths(names: &[&str]) -> NextCommand {
        NextCommand {
            flags: typed_flags(names, &std::env::current_dir().unwrap_or_default()),
            ..NextCommand::new(names)
        }
    }

    /// The `plan` that saves what this process has scanned, without replacing a file.
    pub(crate) fn saving_plan() -> NextCommand {
        let mut names = ["plan.json".to_owned()].into_iter().chain((2..).map(|number| format!("plan-{number}.json")));
        NextCommand::as_typed(&["plan"]).with("-o", names.find(|name| !Path::new(name).exists()))
    }

    pub(crate) fn with_file(mut self, file: &Path) -> NextCommand {
        self.names_pipe =
            ["/dev/stdin", "/dev/stdout", "/dev/fd", "/proc/self"].iter().any(|own| file.starts_with(own))
                || file.metadata().is_ok_and(|found| !found.is_file());
        let name = file.to_string_lossy();
        self.words.push(if name.starts_with('-') { format!("./{name}") } else { name.into_owned() });
        self
    }

    /// Adds or replaces a flag.
    pub(crate) fn with(mut self, flag: &str, value: Option<String>) -> NextCommand {
        self.flags.retain(|(known, _)| known != flag);
        self.flags.push((flag.to_owned(), value));
        self
    }

    /// Sets each limit in which `needed` differs from `current`.
    pub(crate) fn with_caps(self, current: &Caps, needed: &Caps) -> NextCommand {
        let values =
            |caps: &Caps| [caps.max_acts.to_string(), format!("{}B", caps.max_bytes), caps.max_share.to_string()];
        let flags = ["--max-acts", "--max-bytes", "--max-share"].into_iter().zip(values(current)).zip(values(needed));
        let changed = flags.filter(|((_, current), needed)| current != needed);
        changed.fold(self, |command, ((flag, _), value)| command.with(flag, Some(value)))
    }

    /// The command on one line, quoted for a shell.
    pub(crate) fn line(&self) -> Result<String, shlex::QuoteError> {
        Ok(self.parts()?.join(" "))
    }

    pub(crate) fn print(&self, introduction: &str) -> anyhow::Result<()> {
        print_text(introduction);
        println!("{}", Width::of_stdout().wrap_command("  ", &self.parts()?));
        Ok(())
    }

    /// Prints this `apply` command after `status`, with an approval if its plan needs one.
    pub(crate) fn print_apply(self, status: &str, digest: &PlanDigest, excess: Option<&Excess>) -> anyhow::Result<()> {
        match excess {
            None | Some(Excess::Limit(_)) if self.names_pipe => {
                print_text(&format!("{status} For its `apply` command, run `trimtab show` on a regular file."));
                Ok(())
            }
            None => self.print(&format!("{status} To execute it:")),
            Some(Excess::Limit(_)) => {
                let approving = self.with("--approve", Some(digest.short().to_owned()));
                approving.print(&format!("{status} To approve and execute it:"))
            }
            Some(Excess::Stop(_)) => {
                print_text(&format!("{status} Remove the cause of its stop, then create a new one."));
                Ok(())
            }
        }
    }

    fn parts(&self) -> Result<Vec<String>, shlex::QuoteError> {
        let flags = self.flags.iter().map(|(flag, value)| Vec::from_iter([flag].into_iter().chain(value)));
        let parts = [Vec::from_iter(&self.words)].into_iter().chain(flags);
        parts.map(|words| shlex::try_join(words.into_iter().map(String::as_str))).collect()
    }
}

fn typed_flags(names: &[&str], directory: &Path) -> Vec<Flag> {
    let mut root = crate::cli::command();
    root.build();
    let matches = root.clone().try_get_matches().unwrap_or_default();
    let given = std::iter::successors(Some(&matches), |outer| Some(outer.subcommand()?.1)).last().unwrap_or(&matches);
    let command = names.iter().try_fold(&root, |command, name| command.find_subcommand(name));
    let mut flags = Vec::new();
    for option in command.into_iter().flat_map(clap::Command::get_arguments) {
        let id = option.get_id().as_str();
        let typed = given.ids().any(|known| known == id) && given.value_source(id) != Some(ValueSource::DefaultValue);
        let Some(name) = option.get_long().filter(|_| typed) else { continue };
        for value in given.get_raw(id).into_iter().flatten().map(|value| value.to_string_lossy()) {
            let is_resource = trimtab_events::names::Naming::split(&value).0.is_some();
            let value = if name == "nats" || (value.contains("://") && !is_resource) {
                wiring::without_credentials(&value)
            } else if given.try_get_one::<PathBuf>(id).is_ok() && !value.starts_with('~') {
                directory.join(&*value).display().to_string()
            } else {
                value.into_owned()
            };
            let has_value = option.get_action().takes_values() && !(name == "explain" && value.is_empty());
            flags.push((format!("--{name}"), has_value.then_some(value)));
        }
    }
    flags
}
