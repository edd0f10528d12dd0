//! A token travels in plain text only on loopback, or where the user wrote `http://`.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};

use rollcall_api::scheme::{Credentials, DefaultScheme};
use serde::Deserialize;

use crate::support::{Stub, discovered, rollcall, run};

const TOKEN: &str = "rc-0000000000000001-secret";

/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 22;

/// A server that speaks only plain HTTP, and keeps the first bytes of each connection.
struct Recorder {
    port: u16,
    received: Receiver<Vec<u8>>,
}

impl Recorder {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("an address").port();
        let (sender, received) = channel();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut bytes = vec![0; 16 << 10];
                let length = stream.read(&mut bytes).unwrap_or_default();
                bytes.truncate(length);
                if length > 0 && sender.send(bytes).is_err() {
                    return;
                }
                let _ =
                    stream.write_all(b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
            }
        });
        Self { port, received }
    }

    /// Linux connects this address to loopback, but its text is not that of loopback.
    fn beyond_loopback(&self) -> String {
        format!("0.0.0.0:{}", self.port)
    }

    #[track_caller]
    fn assert_gets_only_handshakes(&self, command: &mut Command) {
        let (code, _, err) = run(command);
        assert!(code != Some(0) && err.contains("write http://"), "{command:?}: {code:?} {err}");
        let received: Vec<_> = self.received.try_iter().collect();
        assert!(!received.is_empty() && received.iter().all(|bytes| bytes[0] == HANDSHAKE), "{command:?}");
    }

    #[track_caller]
    fn assert_gets_the_token(&self, command: &mut Command) {
        run(command);
        let received = self.received.try_iter().collect::<Vec<_>>().concat();
        assert!(String::from_utf8_lossy(&received).contains(TOKEN), "{command:?}");
    }
}

#[derive(Debug, Deserialize)]
struct Case {
    token: bool,
    given: Vec<String>,
    member: Option<String>,
    scheme: String,
}

#[test]
fn schemes_are_those_of_the_shared_cases() {
    let cases = include_str!("../../../../tests/contract/schemes.json");
    for case in serde_json::from_str::<Vec<Case>>(cases).expect("a list of cases") {
        let scheme = DefaultScheme::of(Credentials { has_ca: false, has_token: case.token });
        let url = match &case.member {
            Some(member) => scheme.for_members(&case.given).url_of(member),
            None => scheme.complete(&case.given[0]),
        };
        assert!(url.to_lowercase().starts_with(&format!("{}://", case.scheme)), "{case:?}: {url}");
    }
}

#[test]
fn token_from_any_source_makes_an_endpoint_beyond_loopback_https() {
    let recorder = Recorder::start();
    let endpoint = recorder.beyond_loopback();
    let directory = tempfile::tempdir().expect("a directory");
    let (token_file, config) = (directory.path().join("token"), directory.path().join("client.toml"));
    std::fs::write(&token_file, TOKEN).expect("a file");
    std::fs::write(&config, format!("endpoints = [\"{endpoint}\"]\ntoken = \"{TOKEN}\"\n")).expect("a file");

    let discover = || rollcall(&["discover", "--endpoint", &endpoint]);
    recorder.assert_gets_only_handshakes(discover().args(["--token", TOKEN]));
    recorder.assert_gets_only_handshakes(discover().env("ROLLCALL_TOKEN_FILE", &token_file));
    recorder.assert_gets_only_handshakes(discover().arg("--client-config").arg(&config));
    recorder.assert_gets_only_handshakes(rollcall(&["discover", "--client-config"]).arg(&config));
    for line in ["doctor", "status", "bench register"] {
        let mut command = rollcall(&["--endpoint", &endpoint]);
        recorder.assert_gets_only_handshakes(command.args(line.split(' ')).env("ROLLCALL_TOKEN", TOKEN));
    }
}

#[test]
fn token_goes_in_plain_text_to_loopback_and_where_http_is_written() {
    let recorder = Recorder::start();
    for endpoint in [format!("http://{}", recorder.beyond_loopback()), format!("127.0.0.1:{}", recorder.port)] {
        recorder.assert_gets_the_token(&mut rollcall(&["discover", "--endpoint", &endpoint, "--token", TOKEN]));
    }
}

#[test]
fn token_for_consul_makes_its_address_beyond_loopback_https() {
    let recorder = Recorder::start();
    let node = Stub::start(|_: &str| (200, discovered(Vec::new())));
    let sync = |consul: &str| {
        let mut command = rollcall(&["sync", "consul", consul, "--dry-run", "--endpoint", &node.endpoint]);
        command.env("CONSUL_HTTP_TOKEN", TOKEN);
        command
    };
    recorder.assert_gets_only_handshakes(&mut sync(&recorder.beyond_loopback()));
    recorder.assert_gets_the_token(&mut sync(&format!("http://{}", recorder.beyond_loopback())));
}
