use std::path::Path;

use trimtab::api::{AuditLog, Client, Outcome, Result, Scope, Settings};

/// Frees what the rules allow on the target `prod`, except one resource.
async fn clean_up(config_file: &Path, keep: &str) -> Result<Vec<Outcome>> {
    let settings = Settings::load(config_file)?;
    let client = Client::connect(&settings, "prod").await?;
    if let Some(warning) = client.protect(keep, "legal", None).await? {
        eprintln!("{warning}");
    }

    let plan = client.plan(&Scope::all()).await?;
    for warning in plan.warnings() {
        eprintln!("{warning}");
    }
    for item in plan.items().filter(|item| item.is_action()) {
        println!("{} {}: {:?} bytes", item.verdict(), item.subject(), item.bytes());
    }

    let outcomes = client.apply(&plan, "storage-team").await?;
    println!("{} audit records verified", AuditLog::open(&settings)?.verify()?);
    Ok(outcomes)
}
