//! `schemas`, `completions` and `man`: write files that are generated from the program's own definitions.

use anyhow::Context as _;
use trimtab_events::schema;

use super::args::{CompletionsArgs, ManArgs, SchemasArgs};
use super::{Exit, command};

pub(crate) fn schemas(args: &SchemasArgs) -> anyhow::Result<Exit> {
    std::fs::create_dir_all(&args.dir).with_context(|| format!("cannot create {}", args.dir.display()))?;
    let console = ("console.openapi.json".to_owned(), trimtab_console::openapi());
    for (name, document) in schema::all().into_iter().chain([console]) {
        let path = args.dir.join(name);
        let text = serde_json::to_string_pretty(&document)? + "\n";
        std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(Exit::Done)
}

pub(crate) fn completions(args: &CompletionsArgs) -> anyhow::Result<Exit> {
    clap_complete::generate(args.shell, &mut command(), "trimtab", &mut std::io::stdout());
    Ok(Exit::Done)
}

pub(crate) fn man(args: &ManArgs) -> anyhow::Result<Exit> {
    std::fs::create_dir_all(&args.dir).with_context(|| format!("cannot create {}", args.dir.display()))?;
    clap_mangen::generate_to(command(), &args.dir)
        .with_context(|| format!("cannot write man pages to {}", args.dir.display()))?;
    Ok(Exit::Done)
}
