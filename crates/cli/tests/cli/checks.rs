//! `rollcall register --check` and `rollcall checks`, with a node that checks itself.

use std::process::Stdio;

use crate::support::{Running, reserve_address, rollcall, run, wait_until};

#[test]
fn registered_checks_run_until_an_operator_switches_them_off() {
    let (directory, (address, _reserved)) = (tempfile::tempdir().expect("a directory"), reserve_address());
    let mut serve = rollcall(&["serve", "--bootstrap", "--listen", &address, "--peer-listen", "127.0.0.1:0"]);
    serve.args(["--check-allow", "127.0.0.1", "--data-dir"]).arg(directory.path().join("data"));
    let _node = Running(serve.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the program starts"));
    let ask = |line: &str| run(rollcall(&["--endpoint", &address]).args(line.split(' ')));
    wait_until("the node answers", || ask("checks show").0 == Some(0));

    let register = format!("register --name web --url http://{address} --ttl 10m");
    for checks in [
        format!("--id good --check /livez --check tcp://{address}"),
        r#"--id bad --check {"path":"/missing"} --check /livez"#.to_owned(),
    ] {
        let (code, _, err) = ask(&format!("{register} {checks}"));
        assert_eq!(code, Some(0), "{err}");
    }
    wait_until("one passes", || ask("discover --status active").1.contains("good"));
    wait_until("the other fails", || ask("get bad").1.contains("HTTP code 404"));
    let (code, _, err) = ask(&format!("{register} --check health"));
    assert!(code == Some(2) && err.contains("such as /health"), "{err}");

    assert_eq!(ask("checks set none").0, Some(0));
    wait_until("the failure no longer counts", || ask("discover --status active").1.contains("bad"));
    assert_eq!(ask("checks reset").0, Some(0));
    wait_until("it counts again", || ask("discover --status error").1.contains("bad"));
}
