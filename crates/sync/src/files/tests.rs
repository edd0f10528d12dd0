//! Files as people write them.

use rollcall_client::api::Status;
use serde_json::json;

use super::*;

const WEB: &str = r#"{"service": {"name": "web", "port": 80, "tags": ["b", "a"], "meta": {"cost-center": "7"},
    "checks": [{"tcp": "localhost:80", "interval": "90s"}, {"args": ["echo", "${A} $${B} %{c}\n"], "interval": "1s"}]}}"#;

fn parse(name: &str, text: &str) -> Definitions {
    Definitions::parse(name, text).unwrap_or_else(|fault| panic!("{fault:?} in {text}"))
}

fn url(service: &Service) -> String {
    match &service.url {
        Url::Given(url) => url.clone(),
        Url::OnMachine(beginning, end) => format!("{beginning}HOST{end}"),
    }
}

#[test]
fn all_spellings_of_a_service_mean_the_same() {
    let blocks = r#"
        # a comment with a " and a {
        datacenter = "dc1" // another
        ports { http = -1 }
        acl "tokens" { agent = "a" }
        a b "c" { d "e" {} }
        service {
          name = "web" /* and
          another */ port = 80,
          tags = [
            "b",
            "a",
          ]
          meta { "cost-center" = 7 }
          check { tcp = ":80", interval = "1m30s", status = "failing" }
          check = {
            args = ["echo", <<-END
              ${A} $${B} %{c}
              END
            ]
            interval = "10ms"
          }
        }"#;
    let lists = r#"services = [{ name = "web" port = "80" tags = ["b", "a"] meta = { cost-center = "7" } checks = [
        { tcp = "localhost:80" interval = "1.5m" }, { args = ["echo", "${A} $${B} %{c}\n"] interval = "1s" }, {}] }]"#;
    let request = r#"{"Name": "web", "ID": "", "Port": 80, "Tags": ["b", "a", "b"], "Meta": {"cost-center": "7"},
        "Address": null, "EnableTagOverride": false, "Check": {"TCP": "localhost:80", "Interval": "90s"},
        "Checks": [{"ScriptArgs": ["echo", "${A} $${B} %{c}\n"], "Interval": "1s", "HTTP": ""}]}"#;
    let expected = parse("web.hcl", WEB).services.remove(0);
    assert_eq!(json!(expected.template.registration.tags), json!(["b", "a"]));
    for text in [blocks, &blocks.replace('\n', "\r\n"), &blocks.replace('\n', "\r"), lists, request] {
        let [service] = &parse("web.hcl", text).services[..] else { panic!("one service in {text}") };
        assert_eq!((&*service.id, &*url(service)), ("web", "http://HOST:80"));
        assert_eq!(service.template.registration, expected.template.registration);
        let [kinds, expected] =
            [service, &expected].map(|it| Vec::from_iter(it.checks.iter().map(|check| &check.kind)));
        assert_eq!(kinds, expected);
    }
}

#[test]
fn words_of_hcl_may_have_combining_marks() {
    let text =
        "other { नमस्ते = 1, a = <<e\u{301}\ne\u{301}\n}\nservice { name = \"a\", meta { cafe\u{301} = \"b\" } }";
    assert!(hcl::parse(text).is_ok());
}

/// If each key were compared with all earlier ones, this test would not end.
#[test]
fn block_of_hcl_may_have_very_many_keys() {
    let keys: String = (0..200_000).map(|n| format!("k{n}=1\n")).collect();
    let text = format!(r#"other {{ {keys} }} service {{ name = "\u00fc\U0001F642\t\"\\" }}"#);
    assert_eq!(parse("a.hcl", &text).services[0].id, "ü🙂\t\"\\");
}

#[test]
fn broken_file_is_named_with_line_and_cause() {
    let deep = "a = [{".repeat(5_000);
    let cases = [
        ("a.json", " \n", 1, "empty"),
        ("a.json", "{\n\"service\": {\n\"name\": \"a\",}}", 3, "trailing comma"),
        ("a.json", "{\n// web\n}", 2, "no comments"),
        ("a.json", "{\n\"servcie\": {}}", 2, "did you mean `service`"),
        ("a.json", "{\"service\": {\"name\": \"a\",\n\n\"port\": 70000}}", 3, "`port` is `70000`"),
        ("a.json", "[{\"name\": \"a\", \"url\": \"http://a\",\n\"weight\": \"x\"}]", 2, "`weight`"),
        ("a.json", "{\"name\": \"a\"}", 1, "`url`"),
        (
            "a.json",
            "{\"name\": \"a\", \"url\": \"http://a\",\n\"checks\": [{\"path\": \"h\"}]}",
            2,
            "`checks[0].path` must",
        ),
        ("a.hcl", "name = \"a\"\nurl = \"redis://a:1\"\nchecks = [{ path = \"/h\" }]", 3, "give the check a url"),
        ("a.json", &format!("[{}0]", "[[[0]]],".repeat(200_000)), 1, "limit of 500000 values"),
        ("a.json", &"[".repeat(5_000), 1, "recursion"),
        ("a.hcl", &format!("{}{{}}", "a ".repeat(5_000)), 1, "too deeply"),
        ("a.hcl", &"a ".repeat(5_000), 1, "must follow a key"),
        ("a.hcl", "datacenter \"a\"\nservice { name = \"a\" }", 1, "must follow a key"),
        ("a.hcl", &deep, 1, "too deeply"),
        ("a.hcl", &format!("a = [{}]", "0,".repeat(500_000)), 1, "limit of 500000 values"),
        ("a.hcl", "a = 1\nb = \"c:\\d\"", 2, "escape sequence"),
        ("a.hcl", "a = 1\nb =", 2, "a value is missing"),
        ("a.hcl", "a = 1\n}", 2, "unexpected `}`"),
        ("a.hcl", "\nservice {\nname = \"a\"\n", 2, "no `}`"),
        ("a.hcl", "service {\nname = web\n}", 2, "quotes"),
        ("a.hcl", "service {\nname = \"a\n}", 2, "closing quote"),
        ("a.hcl", "service {\nname \"a\"\n}", 2, "must follow a key"),
        ("a.hcl", "service {\nname = \"a\"\ntags = [\"a\" \"b\"]\n}", 3, "invalid HCL"),
        ("a.hcl", "service {\nname = \"a\"\nname = \"b\"}", 3, "twice"),
        ("a.hcl", "service {\nname = \"a\"\nchek {}\n}", 3, "did you mean `check`"),
        ("a.hcl", "service {\nname = \"a\"\nmeta { version = 1.10 }\n}", 3, "quotes"),
        ("a.hcl", "service {\nname = \"a\"\naddress = \"a:80\"}", 3, "without a port"),
        ("a.hcl", "check {\ntcp = \"a:1\"\ninterval = \"10\"\n}", 3, "such as 10s"),
        ("a.hcl", "check {\ntcp = \"a:1\"\nhttp = \"http://a\"\n}", 2, "cannot be in one check"),
    ];
    for (name, text, line, cause) in cases {
        let Err(fault) = Definitions::parse(name, text) else { panic!("accepted {text}") };
        assert!(fault.line == line && fault.message.contains(cause), "{fault:?} in {text}");
    }
}

#[test]
fn whole_numbers_may_be_written_as_fractions() {
    let native =
        r#"{"name": "a", "url": "http://a", "weight": 10.0, "ttl_ms": 3e4, "health_check": {"interval_ms": 2e3}}"#;
    for text in [native, r#"{"service": {"name": "a", "port": 80.0, "weights": {"passing": 10.0}}}"#] {
        assert_eq!(parse("a.json", text).services[0].template.registration.weight, Some(10));
        assert!(Definitions::parse("a.json", &text.replace("10.0", "10.5")).is_err());
    }
}

/// The interval and the timeout, in milliseconds, of a check by TCP with these further members.
fn times_ms(members: &str) -> Result<(u128, u128), tree::Fault> {
    let text = format!(r#"{{"service": {{"name": "a", "check": {{"tcp": "a:1", {members}}}}}}}"#);
    let definitions = Definitions::parse("a.json", &text)?;
    let check::Kind::Routine(routine) = &definitions.services[0].checks[0].kind else {
        panic!("no routine in {text}")
    };
    Ok((routine.interval.as_millis(), routine.timeout.as_millis()))
}

#[test]
fn durations_have_the_forms_of_consuls_api_and_of_earlier_releases() {
    let year_ms = 366 * 24 * 3_600_000;
    for (duration, interval_ms, timeout_ms) in [
        (r#"".5s""#, 1_000, 500),
        (r#""1.5m30s""#, 120_000, 120_000),
        (r#""30s1m""#, 90_000, 90_000),
        (r#""+2.s""#, 2_000, 2_000),
        (r#""9000h""#, year_ms, year_ms),
        ("2500000000", 2_500, 2_500),
        ("5", 1_000, 100),
        ("0", 1_000, 10_000),
        (r#"" 0 ""#, 1_000, 10_000),
        (r#""10 seconds""#, 10_000, 10_000),
        (r#""1m 30s""#, 90_000, 90_000),
        (r#""PT2S""#, 2_000, 2_000),
    ] {
        let times = times_ms(&format!(r#""interval": {duration}, "timeout": {duration}"#));
        assert_eq!(times, Ok((interval_ms, timeout_ms)), "{duration}");
    }
    for duration in [r#""10""#, r#""-1s""#, r#""1d""#, r#"" ""#, "-1", "1.5", "true", "[]"] {
        assert!(times_ms(&format!(r#""interval": {duration}"#)).is_err(), "{duration}");
    }
}

#[test]
fn ttl_of_zero_beside_another_kind_of_check_is_ignored() {
    let with_ttl = |ttl: &str| times_ms(&format!(r#""interval": "2s", "ttl": {ttl}"#));
    for ttl in ["0", r#""0s""#, r#""""#] {
        assert_eq!(with_ttl(ttl), Ok((2_000, 10_000)), "{ttl}");
    }
    assert!(with_ttl(r#""1s""#).is_err());
}

#[test]
fn urls_claim_only_what_the_file_says() {
    let text = r#"
        advertise_addr = "10.0.0.5"
        bind_addr = "{{ GetPrivateIP }}"
        service { name = "a" }
        service { name = "b", address = "fd00::1", port = 1, meta { scheme = "grpc" } }
        service { name = "c", ports = [{ port = 1 }, { port = 2, default = true }], meta { rollcall-protocol = "mcp" } }
        service { name = "d", kind = "connect-proxy", port = 1 }
        service { name = "e", url = "redis://db:6379" }"#;
    let file = parse("a.hcl", text);
    let urls = Vec::from_iter(file.services.iter().map(url));
    assert_eq!(urls, ["tcp://HOST", "grpc://[fd00::1]:1", "http://HOST:2/mcp", "redis://db:6379"]);
    assert_eq!((file.advertised_address, file.bound_address), (Some(Host::Ip([10, 0, 0, 5].into())), None));
    assert!(file.skipped[0].starts_with("skipped a.hcl, line 7"), "{:?}", file.skipped);
}

#[test]
fn p16_check_that_cannot_run_keeps_its_services_from_traffic() {
    let text = r#"
        service { name = "plain" }
        service { name = "waits", check { tcp = "a:1", interval = "1s" } }
        service { name = "hopes", check { tcp = "a:1", interval = "1s", status = "passing" } }
        service { name = "script", check { args = ["true"], interval = "1s", status = "passing" } }
        service { name = "ttl", check { alias_service = "alias" } }
        service { name = "alias", check { alias_service = "ttl" } }
        check { service_id = "ttl", ttl = "10s" }"#;
    let (file, machine) = (parse("a.hcl", text), parse("b.hcl", "check { h2ping = \"a:1\" }"));
    let statuses = |files: &[&Definitions]| {
        let health = Health::new(files, false);
        assert_eq!(health.routines().len(), 2);
        let all = file.services.iter().map(|it| health.condition(it, &Checker::default(), &mut Snapshot::default()));
        Vec::from_iter(all.map(|it| (it.status, it.is_unchecked)))
    };
    let failed = (Status::Error, false);
    let expected = [(Status::Active, false), (Status::Error, true), (Status::Active, true), failed, failed, failed];
    assert_eq!(statuses(&[&file]), expected);
    assert_eq!(statuses(&[&file, &machine]), [failed; 6]);
}

#[test]
fn native_checks_have_their_documented_targets() {
    for (member, check, expected) in [
        ("checks", json!([{"path": "/h"}]), "http 443 tls=true /base/h 1/1"),
        ("checks", json!({"db": {"url": "tcp://a:1", "failures_needed": 2}}), "tcp 1 tls=false  1/2"),
        ("health_check", json!({}), "tcp 443 tls=false  1/1"),
        ("health_check", json!({"path": "h"}), "http 443 tls=true /base/h 1/1"),
        ("health_check", json!({"type": "grpc"}), "grpc 443 tls=true  1/1"),
        ("health_check", json!({"url": "http://b/h"}), "http 80 tls=false /h 1/1"),
    ] {
        let file = parse("a.json", &json!({"name": "a", "url": "https://a/base", member: check}).to_string());
        let [routine] = Health::new(&[&file], false).routines()[..] else { panic!("one check in {check}") };
        let check::Routine { test: check::Test::Probe(probe), passes, failures, .. } = routine else {
            panic!("{check}")
        };
        let rollcall_check::plan::Plan { check_type, target, endpoint, is_required, .. } = probe.plan();
        let path = endpoint.as_deref().unwrap_or_default();
        assert_eq!(format!("{check_type} {} tls={} {path} {passes}/{failures}", target.port, target.tls), expected);
        assert_eq!((routine.interval.as_secs(), *is_required), (10, true));
    }
}

#[test]
fn headers_of_an_agent_stay_out_of_its_registration() {
    let template = |text: &str| parse("a.json", text).services[0].template_with(&BTreeSet::new());
    let open = template(r#"{"name": "a", "mcp": "http://a/mcp"}"#);
    let protected = template(r#"{"name": "a", "mcp": "http://u:p@a/mcp", "headers": {"Key": "s3cret"}}"#);
    assert_eq!(protected.headers.to_text(), Some("key:s3cret\nauthorization:Basic dTpw\n"));
    assert_eq!((&protected.registration, protected.digest), (&open.registration, open.digest));
    for (member, headers) in [("url", json!({"Key": "s3cret"})), ("mcp", json!("Key: s3cret"))] {
        let text = json!({"name": "a", member: "http://a", "headers": headers}).to_string();
        let message = Definitions::parse("a.json", &text).err().expect("a fault").message;
        assert!(message.starts_with("`headers`") && !message.contains("s3cret"), "{message}");
    }
}

#[test]
fn broken_file_concerns_only_the_services_that_it_may_check() {
    let file =
        parse("a.hcl", r#"service { id = "web-1", name = "web", port = 80 } service { name = "db", port = 5432 }"#);
    for (name, text, expected) in [
        ("x.json", r#"{"check": {"name": "db", "ServiceID": "web-1", "tcp": ":1",}}"#, "web-1"),
        ("x.json", r#"{"check": {"name": "a, "servce_id": “db”}}"#, "db"),
        ("x.json", r#"{"check": {"service_id": "d"#, "web-1 db"),
        ("x.json", r#"{"checks": ["#, "web-1 db"),
        ("x.json", r#"{"checks": [{"service_id": "db"} {"tcp": ":1"}]}"#, "web-1 db"),
        ("x.json", r#"[{"checks": [{"path": "h"}], "name": "other"}]"#, ""),
        ("db-2.json", r#"{"service": {"name": "other", "tags": ["db"], "check": {"#, ""),
        ("x.hcl", "service { name = \"other\" }\nchek { tcp = \":1\" }", "web-1 db"),
        ("x.hcl", "service { name = \"other\"\ncheck { service_id = db }", "db"),
        ("x.hcl", "# check {\nenable_script_checks = yes", ""),
        ("x.hcl", r#"check { service_id = "web" }"#, "web-1"),
        ("x.hcl", r#"check { service_id = "bd" }"#, "db"),
        ("x.hcl", r#"check { service_id = "postgres", tcp = ":5432" }"#, "db"),
        ("x.hcl", r#"check { service_id = "gone", tcp = ":8080" }"#, ""),
        ("x.hcl", "{", ""),
        ("x.hcl", "service { meta a = 1 }\ncheck { tcp = \":1\" } }", ""),
        ("db-health.hcl", "", "db"),
        ("checks.hcl", "", "web-1 db"),
    ] {
        let hints = hints::Hints::new(name, text);
        let concerned = file.services.iter().filter(|it| hints.may_check(it, |id| ["web-1", "db"].contains(&id)));
        assert_eq!(Vec::from_iter(concerned.map(|it| it.id.as_str())).join(" "), expected, "{name}: {text}");
    }
}
