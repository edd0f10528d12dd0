//! What the manual of the previous release showed, and is gone, fails with an error that names its successor.

use std::process::Command;

use crate::support::{reserve, rollcall, run};

fn command(line: &str) -> Command {
    rollcall(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn expect(command: &mut Command, expected_code: i32, advice: &str) {
    let (code, out, err) = run(command);
    assert!(code == Some(expected_code) && err.contains(advice), "{command:?}: {code:?} {out}{err}");
}

#[test]
fn flag_in_milliseconds_names_the_duration() {
    let (endpoint, _nobody) = reserve();
    for (line, flag) in [
        ("register --name web --url http://a --ttl-ms 5000", "--ttl"),
        ("run --name web --reap-after-ms=5000 -- true", "--reap-after"),
        ("discover --max-staleness-ms 5000", "--max-staleness"),
        ("checks set all --interval-ms 5000", "--interval"),
        ("protection set --window-ms 5000", "--window"),
    ] {
        let advice = format!("instead of {flag}-ms, write {flag} with a unit");
        expect(command(line).env("ROLLCALL_ENDPOINTS", &endpoint), 2, &advice);
    }
}

#[test]
fn register_with_a_program_names_run() {
    let (endpoint, _nobody) = reserve();
    for rest in ["--name web --url http://a --keep-alive -- true", "web.json --keep-alive -- sleep -1"] {
        expect(&mut command(&format!("register --endpoint {endpoint} {rest}")), 2, "write `rollcall run` instead");
    }
}

#[test]
fn renamed_setting_names_its_successor_as_flag_variable_and_key() {
    let advice = "write --allowed-origins or ROLLCALL_ALLOWED_ORIGINS instead";
    // Without a data directory, none of these nodes starts.
    expect(&mut command("serve --soorma-origins http://a"), 2, advice);
    expect(command("serve").env("ROLLCALL_SOORMA_ORIGINS", "http://a"), 2, advice);
    expect(command("serve").env("ROLLCALL_SOORMA_ORIGINS", ""), 2, "data_dir: must be given");

    let directory = tempfile::tempdir().expect("a directory");
    let inside = |line: &str| {
        let mut command = command(line);
        command.current_dir(&directory);
        command
    };
    let advice = "soorma_origins: was renamed: write `allowed_origins` instead";
    expect(&mut inside("cluster init . --node a.test --set soorma_origins=http://a"), 2, advice);
    expect(&mut inside("cluster init . --node a.test --set allowed_origins=http://a"), 0, "");
    let file = directory.path().join("a.test/node.toml");
    let text = std::fs::read_to_string(&file).expect("a file");
    std::fs::write(&file, text.replace("allowed_origins", "soorma_origins")).expect("a file");
    expect(&mut inside("config check a.test/node.toml"), 1, advice);
    expect(&mut inside("cluster init . --node b.test"), 2, advice);
}

#[test]
fn completions_offer_no_removed_flag() {
    let (_, script, _) = run(&mut command("completions bash"));
    assert!(script.contains("--max-staleness ") && script.contains("--allowed-origins "));
    assert!(!script.contains("--max-staleness-ms") && !script.contains("--soorma-origins"));
}
