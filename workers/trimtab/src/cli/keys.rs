//! `keys`: creates signing keys and prints their public keys.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;

use anyhow::Context as _;
use trimtab_runtime::sign::Signer;

use super::Exit;
use super::args::{KeysArgs, KeysCommand};
use crate::error::Usage;

pub(crate) fn keys(args: &KeysArgs) -> anyhow::Result<Exit> {
    let signer = match &args.command {
        KeysCommand::New { file } => {
            let signer = Signer::ephemeral();
            let created = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(file);
            let mut out = created.with_context(|| format!("cannot create {}", file.display()))?;
            writeln!(out, "{}", signer.seed()?).with_context(|| format!("cannot write {}", file.display()))?;
            signer
        }
        KeysCommand::Public { file } => Signer::from_file(file).map_err(|e| Usage(e.to_string()))?,
    };
    println!("{}", signer.public_key());
    Ok(Exit::Done)
}
