//! Containers, networks and volumes that are removed when their test ends.

use std::fs::File;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::process::binary_path;
use crate::skip::{Missing, skip};
use crate::wait::{wait_for, wait_until};

/// The base image of `cluster/Dockerfile`, unless `$ROLLCALL_BASE` names another.
const BASE: &str = "debian:bookworm-slim";

/// The repository of the images that tests share. `scripts/lib/gate.sh` knows it too.
const SHARED: &str = "rollcall-tests";

const DEADLINE: Duration = Duration::from_secs(120);

/// The pause between two questions to the engine. Each starts a program.
const PAUSE: Duration = Duration::from_millis(300);

/// Removes everything that has the label of the Compose project `$1`, and the images of that name. The shell waits for
/// the end of its input first.
const REMOVE: &str = r#"
    exec >/dev/null 2>&1
    cat
    mine="label=com.docker.compose.project=$1"
    docker ps -aq --filter "$mine" | xargs -r docker rm -f -v
    docker network ls -q --filter "$mine" | xargs -r docker network rm
    docker volume ls -q --filter "$mine" | xargs -r docker volume rm
    docker image ls --format '{{.Repository}}:{{.Tag}}' "$1" | xargs -r docker image rm
"#;

/// The containers, networks and volumes of one test, and an image.
#[derive(Debug)]
pub struct Docker {
    name: String,
    compose: Vec<&'static str>,
    /// Runs [`REMOVE`] when the pipe to it is closed. That happens even if the test is killed: when the test and all
    /// commands that it started have ended.
    remover: Child,
}

impl Docker {
    /// Builds an image of the built program. Returns `None` if this machine has no Docker engine or no base image; then
    /// the test is skipped.
    pub fn start(test: &str) -> Option<Self> {
        let docker = Self::without_image(test)?;
        docker.build_image(&binary_path("rollcall", "rollcall", "ROLLCALL_BIN"), "latest");
        Some(docker)
    }

    /// Gives the image of a program a name of this test, and returns that name.
    pub fn build_image(&self, program: &Path, tag: &str) -> String {
        let image = format!("{}:{tag}", self.image());
        self.docker(&["tag", &self.shared_image(program), &image]);
        image
    }

    /// A build takes longer than most tests do, so the first test builds the image for all. It stays until the program
    /// changes, or the gate ends.
    fn shared_image(&self, program: &Path) -> String {
        let [recipe, script] = ["cluster/Dockerfile", "scripts/image"].map(|file| workspace().join(file));
        let lock = File::open(&recipe).expect("the Dockerfile");
        lock.lock().expect("a lock, which ends with this function");
        let mut hasher = DefaultHasher::new();
        base_image().hash(&mut hasher);
        for file in [program, &recipe, &script] {
            file.metadata().and_then(|it| it.modified()).expect("the time of a file").hash(&mut hasher);
        }
        // The programs of all releases may have the same file name.
        let name = format!("{SHARED}:{:x}", BuildHasherDefault::<DefaultHasher>::default().hash_one(program));
        let image = format!("{name}.{:x}", hasher.finish());
        let built = self.docker(&["image", "ls", "--format", "{{.Repository}}:{{.Tag}}", &format!("{name}.*")]);
        if !built.lines().any(|it| it == image) {
            self.expect(Command::new(script).env("ROLLCALL_BIN", program).env("ROLLCALL_IMAGE", &image));
            for outdated in built.lines() {
                self.try_docker(&["image", "rm", outdated]);
            }
        }
        image
    }

    /// As [`Self::start`], but the test builds the image itself.
    pub fn without_image(test: &str) -> Option<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let Some(compose) = find_compose() else {
            skip(test, Missing::Docker("there is no Docker engine with Compose".to_owned()));
            return None;
        };
        let base = base_image();
        if !succeeds(&["docker", "image", "inspect", &base]) {
            skip(test, Missing::Docker(format!("the image {base} is not there")));
            return None;
        }
        let name = format!("rollcall-{test}-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let mut remover = Command::new("sh");
        remover.args(["-c", REMOVE, "sh", &name]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        // A signal to the test's process group must not end the remover.
        let remover = remover.process_group(0).spawn().expect("a shell starts");
        Some(Self { name, compose, remover })
    }

    /// The name of the Compose project.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn image(&self) -> &str {
        &self.name
    }

    /// Everything with this label is removed at the end. `docker compose` sets it by itself.
    pub fn label(&self) -> String {
        format!("com.docker.compose.project={}", self.name)
    }

    /// The engine's socket. Returns `None` if the engine runs elsewhere; then the test is skipped.
    pub fn socket(&self, test: &str) -> Option<PathBuf> {
        let host = self.docker(&["context", "inspect", "--format", "{{.Endpoints.docker.Host}}"]);
        let path = host.trim().strip_prefix("unix://").map(PathBuf::from);
        if path.is_none() {
            skip(test, Missing::Docker("the engine has no socket on this machine".to_owned()));
        }
        path
    }

    /// Runs `docker`, which must succeed, and returns its output.
    pub fn docker(&self, arguments: &[&str]) -> String {
        self.expect(Command::new("docker").args(arguments))
    }

    /// Runs `docker`, which may fail.
    pub fn try_docker(&self, arguments: &[&str]) -> Output {
        self.run(Command::new("docker").args(arguments))
    }

    /// Changes the membership by `rollcall cluster …` in a container. Slow voters can make the node refuse the
    /// change, so this refusal is retried.
    pub async fn change_members(&self, container: &str, arguments: &[&str]) {
        let command = [&["exec", container, "rollcall", "cluster"], arguments].concat();
        let output = wait_until("enough voters answer", DEADLINE, || async {
            let output = self.try_docker(&command);
            (!String::from_utf8_lossy(&output.stderr).contains("too few voters answer")).then_some(output)
        })
        .await;
        assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// The command line of Compose on this machine.
    pub(crate) fn compose_program(&self) -> String {
        self.compose.join(" ")
    }

    /// The container of a Compose service. Asks the engine, because the older `docker-compose` is a slow program.
    pub fn container(&self, service: &str) -> String {
        let filters = [format!("label={}", self.label()), format!("label=com.docker.compose.service={service}")];
        self.docker(&["ps", "-aq", "--filter", &filters[0], "--filter", &filters[1]]).trim().to_owned()
    }

    /// All that a container has printed.
    pub fn logs(&self, container: &str) -> String {
        let output = self.try_docker(&["logs", container]);
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
    }

    /// One property of a container.
    pub fn inspect(&self, container: &str, format: &str) -> String {
        self.docker(&["inspect", "--format", format, container]).trim().to_owned()
    }

    /// As the function of this name, for what only the engine knows.
    pub async fn wait_until<T>(what: &str, deadline: Duration, condition: impl Fn() -> Option<T>) -> T {
        wait_until(what, deadline, || async {
            wait_for(PAUSE).await;
            condition()
        })
        .await
    }

    /// Ends a container's process like a crash, so that the restart policy starts it again. After `docker kill`, the
    /// policy would not do that.
    pub fn crash(&self, container: &str) {
        let pid = self.inspect(container, "{{.State.Pid}}");
        let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
        let killed = name.trim() == "rollcall" && succeeds(&["kill", "-KILL", &pid]);
        if !killed {
            // This process cannot signal the container: the engine runs elsewhere, or the test is not root.
            self.docker(&["kill", container]);
            self.docker(&["start", container]);
        }
    }

    /// Removes everything, and returns the ids of what is left.
    pub fn remove(mut self) -> String {
        self.end();
        let mine = format!("label={}", self.label());
        let kinds = [vec!["ps", "-a"], vec!["network", "ls"], vec!["volume", "ls"]];
        let left = kinds.map(|kind| self.docker(&[kind.as_slice(), &["-q", "--filter", &mine]].concat())).concat();
        left + &self.docker(&["image", "ls", "-q", self.image()])
    }

    pub(crate) fn expect(&self, command: &mut Command) -> String {
        let output = self.run(command);
        let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "{command:?}: {}\n{out}{err}", output.status);
        out.into_owned()
    }

    fn run(&self, command: &mut Command) -> Output {
        // The command does not read its input. It gets the remover's pipe, so that the remover waits for its end.
        let pipe =
            self.remover.stdin.as_ref().map(|pipe| pipe.as_fd().try_clone_to_owned().expect("a second handle"));
        command.stdin(pipe.map_or_else(Stdio::null, Stdio::from));
        command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"))
    }

    fn end(&mut self) {
        drop(self.remover.stdin.take());
        let _ = self.remover.wait();
    }

    #[expect(clippy::print_stderr, reason = "a failed test shows why")]
    fn show_logs(&self) {
        let mine = format!("label={}", self.label());
        let listed = self.try_docker(&["ps", "-a", "--filter", &mine, "--format", "{{.Names}}"]);
        for container in String::from_utf8_lossy(&listed.stdout).lines() {
            let logs = self.try_docker(&["logs", "--tail", "40", container]);
            eprintln!("---- log of {container}\n{}", String::from_utf8_lossy(&logs.stderr));
        }
    }
}

impl Drop for Docker {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.show_logs();
        }
        self.end();
    }
}

/// The name of the Debian image from which the tests build theirs.
pub fn base_image() -> String {
    std::env::var("ROLLCALL_BASE").unwrap_or_else(|_| BASE.to_owned())
}

/// The root of the workspace.
pub fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package is in the workspace").to_owned()
}

/// `docker compose`, or the older program `docker-compose`.
fn find_compose() -> Option<Vec<&'static str>> {
    let engine = succeeds(&["docker", "version"]);
    let kinds = [["docker", "compose"].as_slice(), &["docker-compose"]];
    kinds.into_iter().find(|kind| engine && succeeds(&[kind, ["version"].as_slice()].concat())).map(<[_]>::to_vec)
}

fn succeeds(command: &[&str]) -> bool {
    let mut process = Command::new(command[0]);
    process.args(&command[1..]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    process.status().is_ok_and(|status| status.success())
}
