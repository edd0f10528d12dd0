//! The files of a release, and its program.

use std::fs;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rollcall_tests::{Agents, Missing, Node, clean_command, rollcall, skip, wait_until, workspace};
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpListener;

use crate::breaks::with_jwt_flags;
use crate::releases::LAST_RELEASE;

/// Longer than all tests with the release's clusters take together.
const OTHERS_DEADLINE: Duration = Duration::from_secs(400);

/// The recorded output of the previous release's program. It is packed, so that a search of the repository does not find it.
pub(crate) const SAID_ARCHIVE: &str = "said.tar.gz";

#[derive(Clone, Copy, Debug)]
pub(crate) struct Release {
    pub(crate) version: &'static str,
    pub(crate) commit: &'static str,
    /// The feature level of its program, and of its clusters.
    pub(crate) level: u64,
}

impl Release {
    /// Such as `0.6`.
    pub(crate) fn short_version(self) -> &'static str {
        self.version.strip_suffix(".0").unwrap_or(self.version)
    }

    /// The path of a file of the release.
    pub(crate) fn path(self, name: &str) -> PathBuf {
        workspace().join("tests/compat").join(self.commit).join(name)
    }

    /// The content of a file of the release. A name that begins with `said/` is read from [`SAID_ARCHIVE`].
    pub(crate) fn bytes(self, name: &str) -> Vec<u8> {
        if !name.starts_with("said/") {
            return fs::read(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
        }
        let output = Command::new("tar").arg("-xzOf").arg(self.path(SAID_ARCHIVE)).arg(name).output();
        let output = output.expect("tar starts");
        assert!(output.status.success(), "{name}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    pub(crate) fn text(self, name: &str) -> String {
        String::from_utf8(self.bytes(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    pub(crate) fn json(self, name: &str) -> Value {
        serde_json::from_str(&self.text(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    /// Unpacks an archive of the release into a directory.
    pub(crate) fn unpack(self, archive: &str, into: &Path) {
        let status = Command::new("tar").arg("-xzf").arg(self.path(archive)).arg("-C").arg(into).status();
        assert!(status.expect("tar starts").success(), "{archive} cannot be unpacked");
    }

    /// The release's program. An error says why it is not available.
    pub(crate) fn program(self) -> Result<PathBuf, String> {
        let program = match std::env::var_os(format!("ROLLCALL_BIN_{}", self.commit.to_uppercase())) {
            Some(named) => PathBuf::from(named),
            None => unpacked(self)?,
        };
        let said = match clean_command(&program).arg("--version").output() {
            Ok(output) if output.status.success() => String::from_utf8_lossy(&output.stdout).into_owned(),
            Ok(output) => return Err(format!("{} does not run here: {}", program.display(), output.status)),
            Err(error) => return Err(format!("{} does not run here: {error}", program.display())),
        };
        assert_eq!(said.split_whitespace().nth(1), Some(self.version), "the version of {}", program.display());
        Ok(program)
    }
}

/// The program of the previous release. If it is missing, the running test reports that it leaves out `what`.
pub(crate) fn previous_program(what: &str) -> Option<PathBuf> {
    LAST_RELEASE.program().map_err(|why| skip(what, Missing::Release(why))).ok()
}

/// Copies of the release's clusters, and their expected answers.
///
/// The stored data contains fixed addresses. So only one test at a time can run these clusters, and the others wait.
#[derive(Debug)]
pub(crate) struct ReleaseData {
    pub(crate) release: Release,
    pub(crate) expected: Value,
    directory: TempDir,
    /// Answers the health checks in the data.
    _agents: Option<Agents>,
    _lock: UdpSocket,
}

impl ReleaseData {
    pub(crate) async fn unpack(release: Release) -> Self {
        let (data, listener) = Self::unpack_without_agents(release).await;
        let agents = Agents::serve(listener);
        agents.set_status("sick", 500);
        Self { _agents: Some(agents), ..data }
    }

    /// The caller answers the nodes' requests, which arrive at the listener.
    pub(crate) async fn unpack_without_agents(release: Release) -> (Self, TcpListener) {
        let (expected, directory) =
            (release.json("expected.json"), tempfile::tempdir().expect("a temporary directory"));
        let address = expected["place"]["nobody"].as_str().expect("an address");
        let free = || async { UdpSocket::bind(address).ok() };
        let lock = wait_until("no other test uses the clusters of the release", OTHERS_DEADLINE, free).await;
        for archive in ["solo.tar.gz", "trio.tar.gz", "backups.tar.gz"] {
            release.unpack(archive, directory.path());
        }
        // The process of the last test may not have closed its listener yet.
        let mock = expected["place"]["mock"].as_str().expect("an address");
        let listen = || async { TcpListener::bind(mock).await.ok() };
        let listener = wait_until("the address of the agents is free", OTHERS_DEADLINE, listen).await;
        (Self { release, expected, directory, _agents: None, _lock: lock }, listener)
    }

    /// Runs the current program in the directory with the copies. It must succeed, and its JSON output is returned.
    pub(crate) async fn run(&self, arguments: &[&str]) -> Value {
        let mut command = tokio::process::Command::from(rollcall());
        command.current_dir(&self.directory).args(arguments).args(["-o", "json"]).stdin(Stdio::null());
        let output = command.output().await.expect("the program starts");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {} {error}", output.status);
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{arguments:?} printed no JSON: {error}"))
    }

    /// The path of a file or directory among the copies.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// A node with the data directory `name`, which begins with the name of its cluster. Its address is any free one.
    pub(crate) fn node(&self, name: &str, parent: &Path) -> Node {
        self.with_data(name, Node::new(parent, name, self.settings(name)))
    }

    /// As [`Self::node`], at the address that is stored in the data of its cluster and of other clusters.
    pub(crate) fn node_at_stored_address(&self, name: &str, parent: &Path) -> Node {
        self.with_data(name, Node::with_addresses(parent, name, self.stored_addresses(name), self.settings(name)))
    }

    /// The addresses of a node for clients and for peers.
    pub(crate) fn stored_addresses(&self, name: &str) -> (String, String) {
        let address = match name.split_once('-') {
            None => &self.expected["place"][name],
            Some((cluster, number)) => {
                let number: usize = number.parse().expect("a number");
                &self.expected["place"][cluster][number - 1]
            }
        };
        let clients = address.as_str().expect("an address").to_owned();
        let (host, port) = clients.split_once(':').expect("a host and a port");
        let peers = format!("{host}:{}", port.parse::<u16>().expect("a port") + 1);
        (clients, peers)
    }

    fn cluster(&self, name: &str) -> &Value {
        &self.expected["clusters"][name.split('-').next().unwrap_or(name)]
    }

    fn settings(&self, name: &str) -> Vec<String> {
        let settings = self.cluster(name)["settings"].as_array().expect("settings");
        with_jwt_flags(settings.iter().map(|setting| setting.as_str().expect("a text").to_owned()).collect())
    }

    /// Moves the data directory to the node, and sets the token of its cluster.
    pub(crate) fn with_data(&self, name: &str, mut node: Node) -> Node {
        fs::rename(self.path(name), node.data_dir()).expect("a directory in the same file system");
        if let Some(token) = self.cluster(name)["token"].as_str() {
            node.set_token(token);
        }
        node
    }
}

/// The program in the cache, where `scripts/release/build-release` puts it. If it is not there yet, it is unpacked from
/// the directory that `GATE_RELEASES` names. A relative path there begins at the root of the checkout.
fn unpacked(Release { version, commit, .. }: Release) -> Result<PathBuf, String> {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let program = directory.join(format!("rollcall-{commit}"));
    if program.is_file() {
        return Ok(program);
    }
    let remedy = "`scripts/release/build-release` builds it";
    let Some(releases) = std::env::var_os("GATE_RELEASES").filter(|path| !path.is_empty()) else {
        return Err(format!("the program of {version} is missing; {remedy}"));
    };
    let archive = workspace().join(releases).join(commit).join("rollcall-linux-x86_64.xz");
    if !archive.is_file() {
        return Err(format!("the program of {version} is not at {}; {remedy}", archive.display()));
    }
    fs::create_dir_all(directory).expect("a directory for temporary files");
    let part = tempfile::NamedTempFile::new_in(directory).expect("a temporary file");
    let output = part.reopen().expect("a second handle on it");
    let status = Command::new("xz").arg("-dc").arg(&archive).stdin(Stdio::null()).stdout(output).status();
    match status {
        Ok(status) if status.success() => {}
        Ok(status) => return Err(format!("xz cannot unpack {}: {status}", archive.display())),
        Err(error) => return Err(format!("cannot start xz to unpack it: {error}")),
    }
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    fs::set_permissions(part.path(), mode).expect("the permissions of a new file");
    // Renaming is atomic, so other tests never find an incomplete program. A file that is open for writing cannot run.
    part.into_temp_path().persist(&program).expect("a file in the same directory");
    Ok(program)
}
