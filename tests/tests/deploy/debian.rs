//! The Debian package. Building one takes long, so only `./scripts/package --check` installs a whole one on machines.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rollcall_tests::{Docker, Missing, base_image, skip, wait_until, workspace};

/// Names the package to install.
const PACKAGE_VARIABLE: &str = "ROLLCALL_DEB";

const DEADLINE: Duration = Duration::from_secs(60);

/// Packs the installed version again as a later one, and installs that.
const UPGRADE: &str = "dpkg-deb -R /rollcall.deb /later && sed -i 's/^Version: .*/&+later/' /later/DEBIAN/control && \
    dpkg-deb -Znone -b /later /later.deb && dpkg -i /later.deb";

const SYNC_FILES: &str = r#"cd /etc/rollcall && echo OPTIONS=--allow-scripts >sync-files.env &&
    echo 'service { name = "db", port = 5432, check { args = ["true"], interval = "5s" } }' >services.d/db.hcl &&
    systemctl enable --now rollcall-sync-files"#;

const READY: &str = "rollcall cluster wait --ready --voters 3 --timeout 180s";

/// Containers in which systemd runs, and nothing else.
struct Machines(Docker);

impl Machines {
    fn prepare(package: &Path) -> Option<Self> {
        let docker = Docker::without_image("debian")?;
        let context = tempfile::Builder::new().prefix("rollcall-").tempdir().expect("a temporary directory");
        let install = "apt-get update && apt-get install -y --no-install-recommends systemd";
        let dockerfile = format!("FROM {}\nRUN {install}\nCOPY rollcall.deb /\n", base_image());
        fs::write(context.path().join("Dockerfile"), dockerfile).expect("a file");
        fs::copy(package, context.path().join("rollcall.deb")).expect("the package");
        docker.docker(&["build", "-q", "-t", docker.image(), context.path().to_str().expect("a path")]);
        docker.docker(&["network", "create", "--label", &docker.label(), docker.name()]);
        Some(Self(docker))
    }

    fn container(&self, number: usize) -> String {
        format!("{}-{number}", self.0.name())
    }

    async fn start(&self, number: usize) {
        let (container, label, host) = (self.container(number), self.0.label(), format!("n{number}"));
        // systemd needs write access to its control groups. Older systems have a separate hierarchy for them.
        let hierarchies = ["/sys/fs/cgroup/systemd", "/sys/fs/cgroup"];
        let hierarchy = hierarchies.into_iter().find(|path| Path::new(path).is_dir()).expect("control groups");
        let mount = format!("{hierarchy}:{hierarchy}");
        let run = ["run", "-d", "--name", &container, "--label", &label, "--hostname", &host];
        let network = ["--network", self.0.name(), "--network-alias", &host];
        let systemd = ["--cgroupns", "host", "-v", &mount, "--tmpfs", "/run", "--tmpfs", "/run/lock"];
        self.0.docker(&[&run[..], &network, &systemd, &[self.0.image(), "/lib/systemd/systemd"]].concat());
        wait_until("systemd has started", DEADLINE, || async {
            let state = self.0.try_docker(&["exec", &container, "systemctl", "is-system-running"]);
            ["running", "degraded"].contains(&String::from_utf8_lossy(&state.stdout).trim()).then_some(())
        })
        .await;
    }

    /// Runs a command, which must succeed. Otherwise, the node's journal says why it failed.
    fn run(&self, number: usize, command: &str) -> String {
        let command = format!("{{ {command}; }} || {{ journalctl --no-pager -n 30 -u rollcall; exit 1; }}");
        self.0.docker(&["exec", &self.container(number), "sh", "-c", &command])
    }

    /// Configures the node for a cluster, as an operator would. `start` says how the node starts without data.
    fn configure(&self, number: usize, start: &str) {
        let listen = "listen = \"0.0.0.0:7900\"\npeer_listen = \"0.0.0.0:7901\"\ninsecure = true";
        let advertise = format!("advertise = \"n{number}:7900\"\npeer_advertise = \"n{number}:7901\"");
        let settings = format!("data_dir = \"/var/lib/rollcall\"\n{start}\n{listen}\n{advertise}");
        self.run(number, &format!("echo '{settings}' >/etc/rollcall/node.toml"));
    }

    fn register(&self, number: usize, id: &str) {
        self.run(number, &format!("rollcall register --id {id} --name web --url http://web --ttl 10m"));
    }

    fn assert_complete(&self, number: usize) {
        let found = self.run(number, "rollcall discover --consistency linearizable");
        assert!(["alone", "together", "files:n2:db"].iter().all(|id| found.contains(id)), "{found}");
    }
}

#[tokio::test]
async fn package_keeps_a_cluster_running_and_its_data() {
    let Some(package) = std::env::var_os(PACKAGE_VARIABLE) else {
        return skip("the installation of the Debian package", Missing::Package);
    };
    let machines = Machines::prepare(Path::new(&package)).expect("a Docker engine with Compose and a base image");
    for number in 1..=3 {
        machines.start(number).await;
        machines.run(number, "dpkg -i /rollcall.deb && ! systemctl is-active rollcall");
    }

    // The configuration in the package is that of a single node. Later, two more join it.
    machines.run(1, "systemctl enable --now rollcall");
    machines.register(1, "alone");
    machines.configure(1, "bootstrap = true");
    machines.run(1, "systemctl restart rollcall");
    for number in [2, 3] {
        machines.configure(number, "join = [\"n1:7901\"]");
        machines.run(number, "systemctl enable --now rollcall");
    }
    machines.run(1, READY);
    machines.register(3, "together");
    machines.run(2, SYNC_FILES);
    wait_until("the file's service is offered at the machine's address", DEADLINE, || async {
        let found = machines.run(1, "rollcall discover --name db");
        (found.contains("active") && !found.contains("127.0.0.1")).then_some(())
    })
    .await;

    for number in 1..=3 {
        let process = "systemctl show --property MainPID rollcall";
        let before = machines.run(number, process);
        machines.run(number, UPGRADE);
        machines.run(number, READY);
        assert_ne!(machines.run(number, process), before, "the node still runs the old program");
        machines.run(number, "grep insecure /etc/rollcall/node.toml");
    }
    machines.assert_complete(2);

    machines.run(3, "dpkg -r rollcall && ! systemctl is-active rollcall && test -e /etc/rollcall/node.toml");
    machines.run(3, "dpkg -P rollcall && ! test -e /etc/rollcall && test -d /var/lib/rollcall/log");
    machines.assert_complete(1);
    assert_eq!(machines.0.remove(), "", "the engine still has resources of this test");
}

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn unit_finds_its_files_in_the_package() {
    if Command::new("dpkg-deb").arg("--version").output().is_err() {
        return skip("the content of the Debian package", Missing::Tool("dpkg-deb"));
    }
    let directory = tempfile::Builder::new().prefix("rollcall-").tempdir().expect("a temporary directory");
    let (release, package) = (directory.path().join("release"), directory.path().join("rollcall.deb"));
    for (file, content) in [
        ("rollcall", "#!/bin/sh\n"),
        ("VERSION", "0.7.0-rc.1\n"),
        ("CHANGELOG.md", ""),
        ("THIRD-PARTY-LICENSES", ""),
        ("man/rollcall.1", ""),
        ("completions/rollcall", ""),
        ("completions/_rollcall", ""),
        ("completions/rollcall.fish", ""),
    ] {
        let file = release.join(file);
        fs::create_dir_all(file.parent().expect("a directory")).expect("a new directory");
        fs::write(file, content).expect("a file");
    }
    fs::create_dir(release.join("systemd")).expect("a new directory");
    for file in ["rollcall.service", "rollcall-sync-files.service", "node.toml"] {
        fs::copy(workspace().join("cluster/systemd").join(file), release.join("systemd").join(file)).expect(file);
    }
    let mut build = Command::new(workspace().join("cluster/debian/build"));
    output(build.env("COMPRESSION", "none").arg(&release).arg("amd64").arg(&package));

    let installed = directory.path().join("installed");
    output(Command::new("dpkg-deb").arg("-x").arg(&package).arg(&installed));
    assert!(installed.join("usr/share/doc/rollcall/changelog.gz").is_file(), "the package lacks the changelog");
    let unit = fs::read_to_string(installed.join("usr/lib/systemd/system/rollcall.service")).expect("the unit");
    let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/")).expect("the command");
    let paths: Vec<_> = command.split(' ').filter(|word| word.contains('/')).collect();
    assert_eq!(paths.len(), 2, "the program and its configuration: {command}");
    for path in paths {
        assert!(installed.join(path.trim_start_matches('/')).is_file(), "{path} is not in the package");
    }
    let unit =
        fs::read_to_string(installed.join("usr/lib/systemd/system/rollcall-sync-files.service")).expect("the unit");
    let services = unit.lines().find_map(|line| line.strip_prefix("Environment=DIRECTORY=/")).expect("the directory");
    assert!(installed.join(services).is_dir() && unit.contains("ExecStart=/usr/bin/rollcall "), "{unit}");
    // For dpkg, the release is newer than its candidate.
    assert_eq!(output(Command::new("dpkg-deb").arg("-f").arg(&package).arg("Version")), "0.7.0~rc.1\n");
}
