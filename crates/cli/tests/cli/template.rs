use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::skip::{Missing, skip};
use crate::support::{Reply, Running, Stub, problem, reserve, rollcall, run, service};

const WEB: &str = "{% for s in services(\"web\", at_least=1) %}\n{{ s.address }}\n{% endfor %}";

pub(crate) fn event(name: &str, data: &Value) -> String {
    format!("event: {name}\nid: 0-7\ndata: {data}\n\n")
}

pub(crate) fn instance(id: &str, url: &str, weight: u32) -> String {
    let mut service = service(id);
    service["url"] = url.into();
    service["weight"] = weight.into();
    event("snapshot", &json!({"service": service, "revision": 7}))
}

/// A node with these instances, whose watches never end.
pub(crate) fn node(instances: &[String]) -> Stub {
    let events = instances.concat() + &event("synced", &json!({"revision": 7}));
    Stub::start(move |_| Reply::Events { events: events.clone(), ends: false })
}

pub(crate) fn web() -> Stub {
    node(&[instance("web-1", "http://10.0.1.7:8080", 3), instance("web-2", "https://[fd00::7]", 0)])
}

/// A folder with a template, and the argument that names it and the file `web`.
pub(crate) fn folder(template: &str) -> (TempDir, String) {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).display().to_string();
    fs::write(path("web.j2"), template).expect("a file");
    let argument = format!("{}:{}", path("web.j2"), path("web"));
    (folder, argument)
}

#[test]
fn template_writes_the_file_and_runs_the_command() {
    let (stub, (folder, file)) = (web(), folder(WEB));
    let ran = folder.path().join("ran").display().to_string();
    let exec = format!("echo to standard output && echo x >> {ran}");
    let mut once = rollcall(&["template", "--once", "--exec", &exec, &file, "--endpoint", &stub.endpoint]);
    let (code, out, err) = run(&mut once);
    let path = folder.path().join("web");
    assert_eq!((code, out.as_str()), (Some(0), ""), "{err}");
    assert_eq!(err, format!("to standard output\nwrote {}; ran: {exec}\n", path.display()));
    assert_eq!(fs::read_to_string(&path).expect("a file"), "10.0.1.7:8080\n[fd00::7]:443\n");
    assert_eq!(run(&mut once), (Some(0), String::new(), String::new()), "nothing has changed");
    assert_eq!(fs::read_to_string(&ran).expect("a file"), "x\n");
}

#[test]
fn default_replaces_a_blank_variable() {
    let (stub, (folder, file)) = (web(), folder("{{ env('LEVEL', 'info') }}"));
    let mut once = rollcall(&["template", "--once", &file, "--endpoint", &stub.endpoint]);
    let (code, _, err) = run(once.env("LEVEL", " "));
    assert_eq!(code, Some(0), "{err}");
    assert_eq!(fs::read_to_string(folder.path().join("web")).expect("a file"), "info");
}

#[test]
fn template_has_an_exit_code_for_each_failure() {
    let (_guard, file) = folder(WEB);
    let once = |endpoint: &str, arguments: &[&str]| {
        let arguments = [&["template", "--once", "--endpoint", endpoint][..], arguments].concat();
        let (code, out, err) = run(&mut rollcall(&arguments));
        assert_eq!(out, "");
        (code, err)
    };
    let refusing = |status: u16, code: &'static str| Stub::start(move |_| (status, problem(status, code)));
    let unsynced = Stub::start(|_| Reply::Events { events: instance("a", "http://a", 1), ends: false });
    let (nobody, _listener) = reserve();
    let (node, empty, unauthenticated) = (web(), node(&[]), refusing(401, "token_missing"));
    let (not_ready, bad_filter) = (refusing(503, "not_ready"), refusing(400, "invalid_request"));
    let cases = [
        (&nobody, 6, "--endpoint"),
        (&not_ready.endpoint, 6, "no node answered within 2000 ms"),
        (&unsynced.endpoint, 7, "not complete within 2000 ms"),
        (&empty.endpoint, 7, "web.j2:1: the query has 0 instances, but at_least=1"),
        (&unauthenticated.endpoint, 5, "--token"),
        (&bad_filter.endpoint, 1, "web.j2:1: the registry refuses the query"),
    ];
    for (endpoint, expected, words) in cases {
        let (code, err) = once(endpoint, &["--timeout", "2s", &file]);
        assert!(code == Some(expected) && err.starts_with("rollcall: ") && err.contains(words), "{code:?} {err}");
    }

    let (source, destination) = file.split_once(':').expect("two paths");
    let again = format!("{source}:{destination}");
    let missing = format!("{source}.no:{destination}");
    let no_folder = format!("{source}:{destination}/web");
    let usage: &[&[&str]] = &[&[], &[source], &[&file, &again], &[&missing], &["--settle", "0", &file], &["a:b:c"]];
    for arguments in usage {
        let (code, err) = once(&node.endpoint, arguments);
        assert_eq!(code, Some(2), "{arguments:?}: {err}");
    }
    assert_eq!(once(&node.endpoint, &[&no_folder]).0, Some(1));
    assert_eq!(once(&node.endpoint, &["--check", "exit 3", &file]).0, Some(1));
    assert!(!Path::new(destination).exists());
    assert_eq!(once(&node.endpoint, &["--exec", "exit 3", &file]).0, Some(1));
    assert!(Path::new(destination).exists(), "the file was right");
    fs::write(source, "{% for").expect("a file");
    assert_eq!(once(&nobody, &[&file]).0, Some(1), "a syntax error needs no node");
}

#[test]
fn template_runs_until_a_signal_and_reads_its_templates_again_at_sighup() {
    let (stub, (folder, file)) = (web(), folder("1"));
    let arguments = ["template", &file, "--endpoint", &stub.endpoint];
    let mut child = rollcall(&arguments).stderr(Stdio::piped()).spawn().expect("the program starts");
    let mut messages = BufReader::new(child.stderr.take().expect("a pipe")).lines();
    let mut running = Running(child);
    let wrote = format!("wrote {}", folder.path().join("web").display());
    let mut next = || messages.next().map(|line| line.expect("text"));
    assert_eq!(next().as_ref(), Some(&wrote));
    fs::write(folder.path().join("web.j2"), WEB).expect("a file");
    kill_process(running.pid(), Signal::HUP).expect("it runs");
    assert_eq!(next().as_ref(), Some(&wrote));
    assert_eq!(fs::read_to_string(folder.path().join("web")).expect("a file").lines().count(), 2);
    kill_process(running.pid(), Signal::TERM).expect("it runs");
    assert_eq!((running.0.wait().expect("it ends").code(), next()), (Some(0), None));
}

/// The kernel gives orphans to a process with this setting as it does to process 1 of a container.
#[test]
#[cfg(target_os = "linux")]
fn template_as_process_1_knows_how_its_command_ended() {
    use std::os::unix::process::CommandExt;

    let (stub, (_guard, file)) = (web(), folder("1"));
    for (exec, expected) in [("exit 3", Some(1)), ("true", Some(0))] {
        let mut command = rollcall(&["template", "--once", "--exec", exec, &file, "--endpoint", &stub.endpoint]);
        #[expect(unsafe_code, reason = "the setting is to be made by the new process, between fork and exec")]
        // SAFETY: the closure makes one system call; it neither allocates nor takes a lock.
        unsafe {
            command.pre_exec(|| Ok(rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?));
        }
        let (code, _, err) = run(&mut command);
        assert_eq!(code, expected, "{err}");
    }
}

/// Needs the right to mount. Containers get single files this way.
#[test]
#[cfg(target_os = "linux")]
fn template_asks_for_the_folder_of_a_mounted_file() {
    let (stub, (folder, file)) = (web(), folder(WEB));
    let destination = folder.path().join("web");
    fs::write(&destination, "old").expect("a file");
    let in_mount = |program: &mut Command| {
        let mut command = Command::new("unshare");
        let script = "mount --bind \"$1\" \"$1\" && shift && exec \"$@\"";
        command.args(["--mount", "sh", "-c", script, "sh"]).arg(&destination);
        command.arg(program.get_program()).args(program.get_args());
        command
    };
    if !in_mount(&mut Command::new("true")).output().is_ok_and(|output| output.status.success()) {
        return skip("a file that is a mount", Missing::Root("`unshare --mount` fails".to_owned()));
    }
    for mode in [&["--once"][..], &[]] {
        let arguments = [&["template", "--exec", "true", &file, "--endpoint", &stub.endpoint][..], mode].concat();
        let (code, _, err) = run(&mut in_mount(&mut rollcall(&arguments)));
        assert_eq!(code, Some(1), "{err}");
        assert!(err.contains("mount its folder instead"), "{err}");
        let names = fs::read_dir(folder.path()).expect("a folder").count();
        assert_eq!((names, fs::read_to_string(&destination).expect("a file").as_str()), (2, "old"));
    }
}

#[test]
fn empty_template_writes_no_file() {
    for text in ["", " \n"] {
        let (stub, (folder, file)) = (web(), folder(text));
        let (code, _, err) = run(&mut rollcall(&["template", "--once", &file, "--endpoint", &stub.endpoint]));
        assert!(code == Some(1) && err.contains("web.j2: the template is empty"), "{code:?} {err}");
        assert!(!folder.path().join("web").exists());
    }
}
