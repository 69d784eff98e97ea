//! Console authentication, roles and cross-site request protection.

use std::io::Write;

use trimtab::config::{Caps, ConsoleConfig};
use trimtab_console::{Grade, PlanDispatcher, new_token};

use super::fixture::Fixture;

const SUBJECT: &str = "persistent://a/b/c";
const SAME_ORIGIN: (&str, &str) = ("sec-fetch-site", "same-origin");

/// Every route that changes state, with valid form fields.
const ACTIONS: [(&str, &[(&str, &str)]); 9] = [
    ("/protect", &[("subject", SUBJECT)]),
    ("/look", &[]),
    ("/record/check", &[]),
    ("/scans/confirm", &[("id", "01890000-0000-7000-8000-000000000001")]),
    ("/scans/stop", &[("id", "01890000-0000-7000-8000-000000000001")]),
    ("/dead/retry", &[("id", "1")]),
    ("/dead/drop", &[("id", "1")]),
    ("/plan/choose", &[("plan", "x")]),
    ("/plan/approve", &[("plan", "x"), ("digest", "x")]),
];

async fn with_tokens() -> (Fixture, String, String) {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    let (alice, first) = new_token("alice", Grade::Operator).unwrap();
    let (bob, second) = new_token("bob", Grade::Viewer).unwrap();
    writeln!(file, "{first}\n{second}").unwrap();
    let config = ConsoleConfig { tokens_file: Some(file.path().to_owned()), ..ConsoleConfig::default() };
    let fixture =
        Fixture::with(config, Caps::default(), |_| PlanDispatcher::None("this console is read-only".to_owned())).await;
    (fixture, alice, bob)
}

#[tokio::test(flavor = "multi_thread")]
async fn cross_site_or_tokenless_form_is_refused() {
    let fixture = Fixture::start().await;
    fixture.plan().await;
    let form = fixture.get("/marks").await.field("form");
    for (path, fields) in ACTIONS {
        let with = |token: &str| {
            [&[("form", token)], fields]
                .concat()
                .iter()
                .map(|(a, b)| (a.to_string(), b.to_string()))
                .collect::<Vec<_>>()
        };
        for (token, headers) in [
            ("", vec![SAME_ORIGIN]),
            ("0000", vec![SAME_ORIGIN]),
            (form.as_str(), vec![("sec-fetch-site", "cross-site")]),
            (form.as_str(), vec![("sec-fetch-site", "same-site")]),
            (form.as_str(), vec![("origin", "https://evil.example")]),
            (form.as_str(), vec![("origin", "null")]),
        ] {
            let fields = with(token);
            let fields: Vec<(&str, &str)> = fields.iter().map(|(a, b)| (a.as_str(), b.as_str())).collect();
            let response = fixture.post_with(path, &fields, &headers).await;
            assert_eq!(response.status, 403, "{path} {token} {headers:?}: {}", response.body);
        }
        assert_eq!(fixture.get(path).await.status == 405, path != "/plan/approve", "{path} by GET");
    }
    assert_eq!(fixture.record_kinds(), []);
    assert!(fixture.activity.protections().await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn viewer_cannot_change_anything() {
    let (fixture, alice, bob) = with_tokens().await;
    for path in ["/", "/plan", "/live", "/story?about=x"] {
        let response = fixture.get(path).await;
        assert!(response.status == 303 && response.header("location").starts_with("/login"), "{path}");
        assert_eq!(fixture.get(response.header("location")).await.field("next"), path);
    }
    for (next, expected) in
        [("/plan?acts=true", "/plan?acts=true"), ("//a.invalid", "/"), ("/\\a.invalid", "/"), ("/\t/a", "/")]
    {
        let response = fixture.post_with("/login", &[("token", &bob), ("next", next)], &[SAME_ORIGIN]).await;
        assert_eq!(response.header("location"), expected);
    }
    assert_eq!(fixture.get("/api/v1/overview").await.status, 401);
    assert_eq!(fixture.get("/login").await.status, 200);
    let log_in = async |token: &str| fixture.post_with("/login", &[("token", token)], &[SAME_ORIGIN]).await;
    assert_eq!(log_in("wrong").await.status, 401);
    let cookie = async |token: &str| {
        let response = log_in(token).await;
        assert_eq!(response.status, 303, "{response:?}");
        response.header("set-cookie").split(';').next().unwrap().to_owned()
    };
    let (viewer, operator) = (cookie(&bob).await, cookie(&alice).await);
    let page = fixture.get_with("/marks", &[("cookie", &viewer)]).await;
    assert!(page.status == 200 && page.body.contains("bob, viewer") && !page.body.contains("/protect"), "{page:?}");
    assert!(!page.body.contains(&bob), "the page contains the token");
    let form = page.field("form");
    for (path, fields) in ACTIONS {
        let fields = [&[("form", form.as_str())], fields].concat();
        let response = fixture.post_with(path, &fields, &[("cookie", &viewer), SAME_ORIGIN]).await;
        assert_eq!(response.status, 403, "{path}");
    }
    // A form token from another session is also refused.
    let operator_form = fixture.get_with("/marks", &[("cookie", &operator)]).await.field("form");
    let crossed = [("form", form.as_str()), ("subject", SUBJECT)];
    assert_eq!(fixture.post_with("/protect", &crossed, &[("cookie", &operator), SAME_ORIGIN]).await.status, 403);
    assert_eq!(fixture.record_kinds(), []);
    let own = [("form", operator_form.as_str()), ("subject", SUBJECT)];
    assert_eq!(fixture.post_with("/protect", &own, &[("cookie", &operator), SAME_ORIGIN]).await.status, 303);
    assert_eq!(fixture.recorded()[0].body["by"], "alice");
    let bearer = format!("Bearer {bob}");
    assert_eq!(fixture.get_with("/api/v1/overview", &[("authorization", &bearer)]).await.status, 200);
    let out = [("form", operator_form.as_str())];
    assert_eq!(fixture.post_with("/logout", &out, &[("cookie", &operator), SAME_ORIGIN]).await.status, 303);
    assert_eq!(fixture.get_with("/marks", &[("cookie", &operator)]).await.status, 303);
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_host_header_is_refused() {
    let fixture = Fixture::start().await;
    for (host, status) in [("evil.example", 421), ("localhost:1", 200), ("127.0.0.1", 200)] {
        assert_eq!(fixture.get_with("/", &[("host", host)]).await.status, status, "{host}");
        assert_eq!(fixture.get_with("/api/v1/overview", &[("host", host)]).await.status, status, "{host}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn protection_is_stored_once_and_removed_by_name() {
    let fixture = Fixture::start().await;
    let protection = [("subject", SUBJECT), ("until", "2099-01-31")];
    for _ in 0..2 {
        assert_eq!(fixture.post("/protect", &protection).await.status, 303);
    }
    let protections = fixture.activity.protections().await.unwrap();
    assert_eq!(protections.len(), 1);
    assert!(protections[0].until_ms.is_some_and(|until| until > super::fixture::NOW_MS));
    assert!(fixture.get("/marks").await.body.contains(SUBJECT));
    for bad in [("until", "2001-01-01"), ("until", "soon")] {
        assert_eq!(fixture.post("/protect", &[("subject", SUBJECT), bad]).await.status, 400);
    }
    assert_eq!(fixture.post("/protect", &[("subject", "no name")]).await.status, 400);
    for _ in 0..2 {
        assert_eq!(fixture.post("/protect", &[("subject", SUBJECT), ("remove", "yes")]).await.status, 303);
    }
    assert!(fixture.activity.protections().await.unwrap().is_empty());
    assert_eq!(fixture.record_kinds().len(), 3, "every request is audited except the repeated removal");
}

#[tokio::test(flavor = "multi_thread")]
async fn form_never_redirects_to_another_site() {
    let fixture = Fixture::start().await;
    for back in ["https://evil.example", "//evil.example", "/\\evil.example", "/\t/evil.example", "/\n/evil.example"] {
        let response = fixture.post("/record/check", &[("back", back)]).await;
        assert_eq!(response.header("location"), "/acts?done=checked", "{back:?}");
    }
}
