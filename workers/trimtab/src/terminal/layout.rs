//! Fits text to the terminal. A name or a command is never broken in a way that prevents pasting it.

use std::os::fd::AsFd;

use textwrap::core::{Word, display_width};
use textwrap::{Options, WordSeparator, WordSplitter};

/// Narrower terminals break the lines themselves.
const MIN_COLUMNS: usize = 40;

/// The columns that a line may fill.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Width(pub(crate) usize);

impl Width {
    pub(crate) fn of_stdout() -> Width {
        Width::of(std::io::stdout())
    }

    pub(crate) fn of_stderr() -> Width {
        Width::of(std::io::stderr())
    }

    /// Without a terminal or `COLUMNS` there is no limit, so that `grep` finds whole messages.
    fn of(stream: impl AsFd) -> Width {
        let requested = std::env::var("COLUMNS").ok().and_then(|text| text.parse().ok()).filter(|columns| *columns > 0);
        let columns = requested.or_else(|| Some(usize::from(terminal_size::terminal_size_of(stream)?.0.0)));
        Width(columns.map_or(usize::MAX, |columns| columns.max(MIN_COLUMNS)))
    }

    pub(crate) fn is_limited(self) -> bool {
        self.0 != usize::MAX
    }

    /// Wraps each line that is too long, and keeps its indentation. An indented command can still be pasted.
    pub(crate) fn fill(self, text: &str) -> String {
        let mut is_continued = false;
        let fill_line = |line: &str| {
            let follows_backslash = std::mem::replace(&mut is_continued, line.ends_with(" \\"));
            let (indent, rest) = line.split_at(line.len() - line.trim_start_matches(' ').len());
            match rest.split_once(' ') {
                _ if self.fits(line) || follows_backslash || is_continued => line.to_owned(),
                Some(("trimtab" | "nats" | "pulsar-admin", _)) if !indent.is_empty() => self.fit_command(indent, rest),
                Some((label @ ("-" | "->" | "trimtab:" | "warning:" | "note:" | "error:"), rest)) => {
                    self.wrap(&format!("{indent}{label} "), rest)
                }
                // Indented lines form a list, whose items must stay apart.
                _ if !indent.is_empty() => self.wrap(&format!("{indent}  "), rest).replacen("  ", "", 1),
                _ => self.wrap("", rest),
            }
        };
        Vec::from_iter(trimtab_runtime::terminal::escape(text).split('\n').map(fill_line)).join("\n")
    }

    /// [`Width::wrap_command`] for a whole command, which it breaks only before a flag outside quotes.
    pub(crate) fn fit_command(self, indent: &str, command: &str) -> String {
        let (mut parts, mut start) = (Vec::new(), 0);
        for (index, _) in command.match_indices(" -").filter(|_| !self.fits(&format!("{indent}{command}"))) {
            if shlex::split(&command[start..index]).is_some() {
                parts.push(command[start..index].to_owned());
                start = index + 1;
            }
        }
        parts.push(command[start..].to_owned());
        self.wrap_command(indent, &parts)
    }

    pub(crate) fn fits(self, line: &str) -> bool {
        display_width(line) <= self.0
    }

    /// Wraps `text` after `prefix`, and aligns the further lines with its start.
    pub(crate) fn wrap(self, prefix: &str, text: &str) -> String {
        let indent = " ".repeat(display_width(prefix));
        let options = Options::new(self.0).initial_indent(prefix).subsequent_indent(&indent).break_words(false);
        let options = options.word_splitter(WordSplitter::NoHyphenation).word_separator(WordSeparator::Custom(words));
        textwrap::fill(text, options)
    }

    /// Continues a shell command on further lines. Each of `parts` is quoted already, and stays on one line.
    pub(crate) fn wrap_command(self, indent: &str, parts: &[String]) -> String {
        let mut lines: Vec<String> = Vec::new();
        for part in parts {
            match lines.last_mut() {
                Some(line) if self.fits(&format!("{line} {part} \\")) => *line += &format!(" {part}"),
                Some(_) => lines.push(format!("{indent}  {part}")),
                None => lines.push(format!("{indent}{part}")),
            }
        }
        lines.join(" \\\n")
    }
}

/// Splits after spaces, except within backticks or quotes and between a number and its unit.
fn words(line: &str) -> Box<dyn Iterator<Item = Word<'_>> + '_> {
    let (mut words, mut start, mut quoted_until) = (Vec::new(), 0, 0);
    for (index, c) in line.char_indices() {
        // An apostrophe within a word opens no quote.
        if index >= quoted_until && (c == '`' || (index == start && matches!(c, '"' | '\''))) {
            quoted_until = line[index + 1..].find(c).map_or(0, |length| index + length + 2);
        }
        if c == ' ' && index >= quoted_until && !starts_with_unit(&line[index + 1..]) {
            words.push(&line[start..=index]);
            start = index + 1;
        }
    }
    words.push(&line[start..]);
    Box::new(words.into_iter().map(Word::from))
}

fn starts_with_unit(text: &str) -> bool {
    let word = text.split([' ', ',', '.', ';', ':', ')']).next().unwrap_or_default();
    ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "%", "ms", "s", "min", "h", "d"].contains(&word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_commands_and_amounts_stay_whole() {
        let text = "frees about 6.2 MiB of acme/long-name/topic-1; see `trimtab audit list`";
        let lines = ["- frees about", "  6.2 MiB of", "  acme/long-name/topic-1;", "  see", "  `trimtab audit list`"];
        assert_eq!(Width(18).wrap("- ", text), lines.join("\n"));
        assert_eq!(Width(usize::MAX).wrap("", text), text);
    }

    #[test]
    fn filled_message_keeps_paths_and_commands() {
        let text = "warning: the broker's '/my data/logs' is full\n  trimtab apply 'a --b.json' --from zk://a";
        let filled = "warning: the broker's\n         '/my data/logs'\n         is full\n  \
                      trimtab apply 'a --b.json' \\\n    --from zk://a";
        assert_eq!(Width(26).fill(text), filled);
        assert_eq!(Width(26).fill(filled), filled);
        assert_eq!(Width(usize::MAX).fill(text), text);
    }

    #[test]
    fn wrapped_command_has_the_same_words() {
        let parts = ["trimtab apply 'my plan.json'", "--from zk://a:2181", "--output json"].map(String::from);
        let text = Width(40).wrap_command("  ", &parts);
        assert_eq!(text, "  trimtab apply 'my plan.json' \\\n    --from zk://a:2181 --output json");
    }
}
