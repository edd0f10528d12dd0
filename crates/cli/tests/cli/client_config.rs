//! The client configuration and `--token-file`, at a real node.

use std::fs;

use tempfile::TempDir;

use crate::support::{Running, reserve_address, rollcall, run};

/// An operator's home, with the files of `cluster init` in `prod`.
struct Home(TempDir);

impl Home {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    /// Words with `=` are variables.
    fn command(&self, line: &str) -> std::process::Command {
        let (variables, words): (Vec<_>, Vec<_>) = line.split(' ').partition(|word| word.contains('='));
        let mut command = rollcall(&words);
        command.current_dir(self.0.path()).env("XDG_CONFIG_HOME", self.0.path());
        command.envs(variables.iter().filter_map(|variable| variable.split_once('=')));
        command
    }

    #[track_caller]
    fn expect(&self, line: &str, code: i32, text: &str) {
        let (found, out, err) = run(&mut self.command(line));
        let told = out + &err;
        assert!(found == Some(code) && told.contains(text), "{line}: {found:?}\n{told}");
        assert!(!told.contains("rctoken-"), "{line}: {told}");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).expect(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.0.path().join(name), content).expect(name);
    }

    /// Starts a secure node, and returns its address.
    fn serve(&self) -> (String, Running) {
        let ((address, _client_port), (peer, _peer_port)) = (reserve_address(), reserve_address());
        self.expect(&format!("cluster init prod --node n1,{address} --data-dir data --backup-dir backups"), 0, "");
        let serve =
            format!("serve --config prod/n1/node.toml --peer-listen {peer} --peer-advertise {peer} --join {peer}");
        let node = Running(self.command(&serve).spawn().expect("the program starts"));
        self.expect("cluster wait --ready --client-config prod/client.toml", 0, "ready");
        (address, node)
    }
}

#[test]
fn flags_and_variables_override_the_file_and_its_token_stays_with_its_endpoints() {
    let home = Home::new();
    let (address, _node) = home.serve();
    let unnamed = address.replace("127.0.0.1", "localhost");
    home.write("wrong.token", "wrong");
    home.write("in.j2", "{{ services('web') | length }}");
    for (line, code, text) in [
        ("discover", 0, "0 of 0"),
        ("template in.j2:out --once", 0, ""),
        (&format!("discover --endpoint {address}/"), 0, ""),
        (&format!("discover --endpoint {unnamed}"), 5, "token_missing"),
        (&format!("--endpoint {unnamed},{address} cluster status"), 5, "token_missing"),
        (&format!("discover ROLLCALL_ENDPOINTS={unnamed}"), 5, "token_missing"),
        (&format!("discover --endpoint {unnamed} --token-file prod/first.token"), 0, ""),
        ("discover --ca prod/peer-ca.pem", 6, "authority"),
        ("discover --token wrong", 5, "token_invalid"),
        ("discover ROLLCALL_TOKEN=wrong", 5, "token_invalid"),
        ("discover ROLLCALL_TOKEN_FILE=wrong.token", 5, "token_invalid"),
        ("discover ROLLCALL_TOKEN= ROLLCALL_TOKEN_FILE= ROLLCALL_ENDPOINTS=", 0, ""),
        ("cluster status --token-file prod/first.token ROLLCALL_TOKEN=wrong", 0, ""),
        ("discover --token wrong ROLLCALL_TOKEN_FILE=prod/first.token", 5, "token_invalid"),
        ("--token wrong discover --token-file prod/first.token", 2, "not both"),
    ] {
        home.expect(&format!("{line} ROLLCALL_CLIENT_CONFIG=prod/client.toml"), code, text);
    }

    std::os::unix::fs::symlink("prod", home.0.path().join("rollcall")).expect("a link at the default place");
    home.expect("discover", 0, "0 of 0");
    home.expect(&format!("discover --endpoint {unnamed}"), 1, "tls_required");
}

#[test]
fn files_may_be_saved_on_windows() {
    let home = Home::new();
    let _node = home.serve();
    let files = ["prod/n1/client.toml", "prod/n1/first.token", "prod/n1/client-ca.pem"];
    let texts = files.map(|file| format!("\u{feff}{}\n", home.read(file)).replace('\n', "\r\n"));
    let encodings: [fn(&str) -> Vec<u8>; 2] =
        [|text| text.into(), |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect()];
    for encode in encodings {
        files.iter().zip(&texts).for_each(|(file, text)| home.write(file, encode(text)));
        home.expect("discover --client-config prod/n1/client.toml", 0, "0 of 0");
    }
}

#[test]
fn faulty_file_is_named_without_its_token() {
    let home = Home::new();
    let (address, _closed) = reserve_address();
    for (flag, text, told) in [
        ("--client-config", "\ntoken = rctoken-1-2", "file: line 2 is not TOML"),
        ("--client-config", "rctoken-1-2", "file: line 1 is not TOML"),
        ("--client-config", "tokn = 'rctoken-1-2'", "tokn: unknown key"),
        ("--client-config", "\n\nendpoints = 7", "(line 3)"),
        ("--client-config", "ca = '~/ca.pem'", "only a shell"),
        ("--client-config", "token = 'rctoken-1-2'\ntoken_file = 'a'", "not both"),
        ("--token-file", " \n", "is empty"),
        ("--token-file", "rctoken-1-2\nrctoken-3-4\n", "one token and nothing else"),
    ] {
        home.write("file", text);
        home.expect(&format!("discover --endpoint {address} {flag} file"), 2, told);
    }
    for flag in ["--client-config", "--token-file"] {
        home.expect(&format!("discover --endpoint {address} {flag} missing"), 1, "read missing");
        home.expect(&format!("completions bash {flag} missing"), 0, "");
    }
}
