//! Handlers for forms. Each change is written to the audit log with the user's name before it takes effect, and uses
//! the same code as the command line.

use std::sync::Arc;

use axum::extract::{Form, FromRequest, Request, State};
use axum::http::StatusCode;
use axum::response::Redirect;
use serde_json::{Value, json};
use trimtab_bus::Published;
use trimtab_events::Protection;
use trimtab_events::names::{Naming, Pattern};
use trimtab_target_api::Class;
use uuid::Uuid;

use super::access::User;
use super::audit_index::TargetFilter;
use super::exclusion_store::Choice;
use super::plan_index::PlanIndex;
use super::site::{Caller, Site};
use super::{Console, HttpError};
use trimtab_runtime::journal::{Entry, RecordKind};
use trimtab_runtime::worker::Failure;
use trimtab_state::internal::scans::{Confirmation, Unconfirmable};
use trimtab_state::internal::{NameCheck, check_name};
use trimtab_state::protections::ProtectionService;

type FormResult = Result<Redirect, HttpError>;

impl Console {
    /// Redirects to a page of this target with 303 See Other.
    pub(super) fn redirect_to(&self, page: &str) -> Redirect {
        Redirect::to(&format!("{}{page}", self.base()))
    }
}

/// The fields of a submitted form.
pub(super) struct Fields(pub(super) Vec<(String, String)>);

/// Rejects a form that lacks this user's CSRF token.
impl<S: Send + Sync> FromRequest<S> for Fields {
    type Rejection = HttpError;

    async fn from_request(request: Request, state: &S) -> Result<Fields, HttpError> {
        let user = request.extensions().get::<User>().cloned();
        let site = request.extensions().get::<Arc<Site>>().cloned();
        let Form(pairs) =
            Pairs::from_request(request, state).await.map_err(|e| HttpError::new(e.status(), e.body_text()))?;
        let fields = Fields(pairs);
        let token = fields.optional("form").unwrap_or_default();
        if user.zip(site).is_some_and(|(user, site)| site.access.is_valid_form_token(&user, token)) {
            return Ok(fields);
        }
        Err(HttpError::new(StatusCode::FORBIDDEN, "the form does not belong to this session; reload the page"))
    }
}

impl Fields {
    pub(super) fn optional(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(field, _)| field == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn required(&self, name: &str) -> Result<&str, HttpError> {
        self.optional(name).ok_or_else(|| HttpError::bad_request(format!("the form field {name} is missing")))
    }

    fn numbers(&self, name: &str) -> Vec<i64> {
        self.0.iter().filter(|(field, _)| field == name).filter_map(|(_, value)| value.parse().ok()).collect()
    }

    fn id(&self) -> Result<Uuid, HttpError> {
        self.required("id")?.parse().map_err(|_| HttpError::bad_request("the form field id is not a UUID"))
    }

    /// Redirects to the local page that the form names, or else to the target's page `or`.
    fn redirect_back(&self, console: &Console, or: &str) -> Redirect {
        // Browsers strip tabs and line breaks from a URL and treat a backslash as a slash.
        let plain = |byte: u8| byte.is_ascii_graphic() && byte != b'\\';
        self.optional("back")
            .filter(|back| back.starts_with('/') && !back.starts_with("//") && back.bytes().all(plain))
            .map_or_else(|| console.redirect_to(or), Redirect::to)
    }
}

async fn write_audit_record(console: &Console, kind: RecordKind, id: &str, body: Value) -> Result<(), Failure> {
    let entry = Entry { kind, id: id.to_owned(), subject: String::new(), trace_id: String::new(), body };
    console.parts.journal.write(entry).await?;
    Ok(())
}

pub(super) type Pairs = Form<Vec<(String, String)>>;

/// Requests a new plan. This changes only what is displayed, so it is not audited.
pub(super) async fn refresh_plan(State(console): State<Arc<Console>>, _checked_form: Fields) -> FormResult {
    if !console.plan_runner.can_plan() {
        return Err(HttpError::conflict("this console has no metadata source to plan from; start it with --from"));
    }
    console.plan_runner.request_plan();
    Ok(console.redirect_to("/?done=looking"))
}

/// Verifies the whole audit log. This is read-only, so it is not audited.
pub(super) async fn verify_log(State(console): State<Arc<Console>>, fields: Fields) -> FormResult {
    console.verify_audit_log().await?;
    Ok(fields.redirect_back(&console, "/acts?done=checked"))
}

/// Excludes items of one page from the plan, or includes them again.
pub(super) async fn choose(Caller(console, user): Caller, fields: Fields) -> FormResult {
    let plan = fields.required("plan")?;
    let index = console.plan_runner.latest().filter(|index| index.scan.id.to_string() == plan);
    let (runner, back) = (console.plan_runner.clone(), fields.redirect_back(&console, "/plan"));
    let choices = console.blocking(move || read_choices(&fields, index.as_deref())).await?;
    console.blocking(move || runner.choose(choices, &user.name)).await?;
    Ok(back)
}

/// `index` is the plan that the form shows, unless a newer one has replaced it.
fn read_choices(fields: &Fields, index: Option<&PlanIndex>) -> Result<Vec<Choice>, Failure> {
    let replaced = || Failure::new(Class::Gone, "a newer plan has replaced the one you reviewed; reload the plan");
    let (shown, ticked, was_ticked) = (fields.numbers("shown"), fields.numbers("ticked"), fields.numbers("was-ticked"));
    let mut choices = Vec::from_iter(fields.optional("include").map(|name| Choice::Include(name.to_owned())));
    if index.is_none() && shown.is_empty() && choices.is_empty() {
        return Err(replaced());
    }
    // An untouched checkbox must not undo an exclusion that was made in another tab.
    for id in shown.into_iter().filter(|id| !(ticked.contains(id) && was_ticked.contains(id))) {
        let subject = match index {
            Some(index) => index.item(id)?.filter(|(item, _)| item.acts).map(|(item, _)| item.subject),
            None => Some(fields.optional(&format!("name-{id}")).ok_or_else(replaced)?.to_owned()),
        };
        choices.extend(subject.map(if ticked.contains(&id) { Choice::Include } else { Choice::Exclude }));
    }
    Ok(choices)
}

/// Confirms a scan that a safety limit or a user stopped.
pub(super) async fn confirm(Caller(console, user): Caller, fields: Fields) -> FormResult {
    let scan = fields.id()?;
    let gate = console.own_gate(scan).await?.ok_or_else(|| HttpError::no_scan(scan))?;
    // Confirm only the stop reason that the user saw. Confirming twice has no effect.
    if gate.closed().is_none() {
        return Ok(console.redirect_to("/limits?done=confirmed"));
    }
    if gate.stopped.as_deref() != fields.optional("why") {
        return Err(HttpError::conflict("the scan is now stopped for a different reason; reload the page"));
    }
    match Confirmation::prepare(&console.parts.scans, &gate).await {
        Ok(_) => {}
        Err(Unconfirmable::Store(e)) => return Err(e.into()),
        Err(e) => return Err(HttpError::conflict(e.to_string())),
    }
    let body = json!({ "scan": scan, "by": user.name, "why": gate.stopped });
    write_audit_record(&console, RecordKind::Confirm, &scan.to_string(), body).await?;
    console.parts.scans.confirm(&gate, &user.name).await?;
    Ok(console.redirect_to("/limits?done=confirmed"))
}

/// Stops a scan or an approved plan.
pub(super) async fn stop(Caller(console, user): Caller, fields: Fields) -> FormResult {
    let scan = fields.id()?;
    let gate = console.own_gate(scan).await?.ok_or_else(|| HttpError::no_scan(scan))?;
    if gate.closed().is_none() {
        let approved = console.approved(super::views::MAX_SCANS).await?;
        if console.scan(&gate, &approved).await?.state == "finished" {
            return Err(HttpError::conflict("the scan or plan has already finished; there is nothing to stop"));
        }
        write_audit_record(&console, RecordKind::Stop, &scan.to_string(), json!({ "scan": scan, "by": user.name }))
            .await?;
        console.parts.scans.stop(scan, &format!("stopped by {}", user.name)).await?;
    }
    Ok(console.redirect_to("/limits?done=stopped"))
}

/// Adds or removes a protection.
pub(super) async fn protect(Caller(console, user): Caller, fields: Fields) -> FormResult {
    let remove = fields.optional("remove") == Some("yes");
    let until = fields.optional("until").map(str::trim).filter(|until| !until.is_empty());
    let until_ms = until
        .map(trimtab_runtime::values::parse_until)
        .transpose()
        .map_err(|why| HttpError::bad_request(format!("until: {why}")))?;
    if until_ms.is_some_and(|until| until <= console.parts.clock.now_ms()) {
        return Err(HttpError::bad_request("until is in the past; enter the last day of the protection"));
    }
    let subject = fields.required("subject")?.trim();
    let subject = if remove { subject.to_owned() } else { qualify_name(&console, subject).await? };
    let exists =
        console.parts.activity.protections().await?.iter().any(|protection| protection.subject.trim() == subject);
    let protection = Protection { subject, by: user.name.clone(), until_ms };
    // Removing a protection twice is not an error.
    if !remove || exists {
        if remove {
            check_removal_target(&console, &protection.subject).await?;
        }
        ProtectionService::new(console.parts.activity.clone(), console.parts.journal.clone())
            .apply(&protection, remove)
            .await?;
    }
    if !remove {
        let warning = console.check_protection(&protection.subject).await;
        console.protection_warnings.lock().insert(user.name, warning);
    }
    let done = if remove { "unprotected" } else { "protected" };
    Ok(console.redirect_to(&format!("/marks?done={done}")))
}

/// With several targets, adds this target's scheme, without which a protection would apply to all of them.
async fn qualify_name(console: &Console, subject: &str) -> Result<String, HttpError> {
    let (Some(TargetFilter { target, .. }), example) = (&console.filter, console.terms.example_name()) else {
        return Ok(subject.to_owned());
    };
    let refuse = |why: String| Err(HttpError::bad_request(format!("{subject:?} was not protected: {why}")));
    if !console.terms.accepts_name(subject) {
        return refuse(format!("target {target} has names like {example}"));
    }
    // A scheme turns some of these checks off.
    let pattern = Pattern::parse_strict(subject).map_err(|e| HttpError::bad_request(e.to_string()))?;
    let naming = Naming::split(&example).0.filter(|_| !subject.contains("://") && !pattern.names_ledgers());
    let Some(naming) = naming else { return Ok(subject.to_owned()) };
    let qualified = format!("{}{subject}", naming.scheme());
    // The name may be meant for a target of another system.
    if pattern.naming().is_none()
        && let Some(inventory) = console.plan_runner.inventory()
        && check_name(inventory, &qualified).await == NameCheck::NoMatch
    {
        return refuse(format!("it matches nothing in target {target}. To protect it there anyway, enter {qualified}"));
    }
    Ok(qualified)
}

/// With several targets, refuses to remove a protection that also applies to another target.
async fn check_removal_target(console: &Console, subject: &str) -> Result<(), HttpError> {
    let Some(TargetFilter { cluster, .. }) = &console.filter else { return Ok(()) };
    let stored = console.parts.activity.all_protections().await?;
    let is_own = stored.iter().any(|one| one.target == *cluster && one.protection.subject.trim() == subject);
    if is_own && subject.contains("://") {
        return Ok(());
    }
    Err(HttpError::bad_request(format!(
        "the protection of {subject:?} also applies to other targets; remove it with `trimtab protect --remove`"
    )))
}

/// With several targets, refuses a change to the dead letter of another target.
async fn check_dead_letter_target(console: &Console, id: &str) -> Result<(), HttpError> {
    if console.filter.is_some()
        && let Some(letter) = console.parts.bus.letter(id).await.map_err(Failure::from)?
        && !console.shows_dead_letter(&letter)
    {
        return Err(HttpError::not_found(&format!("target {} has no dead letter {id}", console.parts.target)));
    }
    Ok(())
}

/// Returns a dead letter to its queue.
pub(super) async fn retry(Caller(console, user): Caller, fields: Fields) -> FormResult {
    let id = fields.required("id")?;
    check_dead_letter_target(&console, id).await?;
    write_audit_record(&console, RecordKind::Letter, id, json!({ "by": user.name, "what": "put back" })).await?;
    match console.parts.bus.retry(id).await.map_err(Failure::from)? {
        Some(Published::Outstanding) => {
            Err(HttpError::conflict("another decision for this resource is pending; the dead letter was kept"))
        }
        // `None`: another request has already retried it.
        Some(_) | None => Ok(console.redirect_to("/dead?done=retried")),
    }
}

/// Discards a dead letter permanently.
pub(super) async fn discard(Caller(console, user): Caller, fields: Fields) -> FormResult {
    let id = fields.required("id")?;
    check_dead_letter_target(&console, id).await?;
    write_audit_record(&console, RecordKind::Letter, id, json!({ "by": user.name, "what": "took away" })).await?;
    console.parts.bus.forget(id).await.map_err(Failure::from)?;
    Ok(console.redirect_to("/dead?done=dropped"))
}
