//! nginx and HAProxy accept what the templates of the manual make.

use std::fs;
use std::process::Command;

use serde_json::json;

use crate::skip::{Missing, skip};
use crate::support::{Stub, rollcall, run, service};
use crate::template::{event, folder, instance, node, web};

/// Returns the text that the page gives for a file.
fn documented(name: &str) -> String {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/guides/templates.md");
    let page = fs::read_to_string(page).expect("the page");
    let (_, block) = page.split_once(&format!("`{name}`:\n\n")).unwrap_or_else(|| panic!("no {name}"));
    let lines = block.lines().skip(1).take_while(|line| *line != "```");
    lines.map(|line| format!("{line}\n")).collect()
}

/// Runs a proxy's own check of a configuration.
fn check(program: &str, arguments: &[&str]) {
    if !Command::new(program).arg("-v").output().is_ok_and(|output| output.status.success()) {
        return skip("the proxy's check of the file", Missing::Tool(program));
    }
    let output = Command::new(program).args(arguments).output().expect("it runs");
    assert!(output.status.success(), "{program}: {output:?}");
}

/// Renders the templates of the page, and has their proxies check the files. Returns their texts.
fn accepted_by_proxies(stub: &Stub) -> [String; 3] {
    let render = |name: &str| {
        let (folder, file) = folder(&documented(name));
        let (code, _, err) = run(&mut rollcall(&["template", "--once", &file, "--endpoint", &stub.endpoint]));
        assert_eq!(code, Some(0), "{err}");
        (fs::read_to_string(folder.path().join("web")).expect("a file"), folder)
    };
    let [web, all] = ["/etc/nginx/web.conf.j2", "/etc/nginx/all.conf.j2"].map(|name| {
        let (text, folder) = render(name);
        let path = |name: &str| folder.path().join(name).display().to_string();
        let own = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {};", path(kind)));
        let main = documented("/etc/nginx/check.conf").replace("http {", &format!("http {{ {}", own.concat()));
        fs::write(path("main"), main.replace("/run/web.conf", &path("web"))).expect("a file");
        check("nginx", &["-t", "-e", "stderr", "-g", &format!("pid {};", path("pid")), "-c", &path("main")]);
        text
    });
    let (text, folder) = render("/etc/haproxy/web.cfg.j2");
    let main = folder.path().join("main").display().to_string();
    // HAProxy refuses a configuration without a listener. It opens none for a check.
    let defaults = "defaults\n  mode http\n  timeout connect 1s\n  timeout client 1s\n  timeout server 1s\n";
    let frontend = "frontend web\n  bind 127.0.0.1:80\n  default_backend web\n";
    fs::write(&main, [defaults, frontend].concat()).expect("a file");
    check("haproxy", &["-c", "-f", &main, "-f", &folder.path().join("web").display().to_string()]);
    [web, all, text]
}

#[test]
fn documented_templates_are_accepted_by_nginx_and_haproxy() {
    let nginx = "upstream web {\n  server 10.0.1.7:8080 weight=3;\n  server [fd00::7]:443 weight=1;\n}\n";
    let haproxy = "backend web\n    balance roundrobin\n    default-server init-addr libc,none\n    \
                   server web-1 10.0.1.7:8080 check weight 3\n    server web-2 [fd00::7]:443 check weight 0\n";
    assert_eq!(accepted_by_proxies(&web()), [nginx, nginx, haproxy]);
}

#[test]
fn documented_templates_survive_odd_registrations() {
    let long = "訳".repeat(85);
    let names = ["翻訳", "検索", "my app", "my_app", "Web", "web", "..", "/", "80", "a;}#", &long];
    let named = names.map(|name| {
        let mut service = service(name);
        (service["name"], service["url"]) = (name.into(), "http://127.0.0.7:80".into());
        // They count, because no active instance is usable.
        service["status"] = "degraded".into();
        event("snapshot", &json!({"service": service, "revision": 7}))
    });
    let odd = ["http://127.0.0.3:0", "http://a..invalid:80", "grpc://127.0.0.300:1", "http://0.0.0.0:80"];
    let stub = node(&[&named[..], &odd.map(|url| instance(url, url, 1))].concat());
    for text in accepted_by_proxies(&stub) {
        let counts = [" server ", " 127.0.0.7:80 "].map(|part| text.matches(part).count());
        assert_eq!(counts, [names.len(); 2], "{text}");
    }
}
