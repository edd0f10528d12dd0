//! Types the commands of a page, such as `docs/start.md`, into one shell, and compares their output with the page.
//!
//! - `…` on the page stands for any text, and the amount of white space does not count.
//! - A reader is slower than this test. So a command with output is repeated until it prints what the page shows.
//! - Only the addresses differ from the page, because other tests run at the same time.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rollcall_tests::{Missing, Port, binary_path, clean_command, pace, python_tool, skip, workspace};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout};

const DEADLINE: Duration = Duration::from_secs(90);
const PORTS: [&str; 12] =
    ["7900", "7901", "7910", "7911", "7920", "7921", "8600", "8610", "8620", "8081", "8082", "8083"];

/// The README's reader has these nodes from `./scripts/run`, which would build the program and choose its own ports.
const NODES_OF_THE_SCRIPT: &str = "```console
$ rollcall serve --bootstrap --data-dir a --listen 127.0.0.1:7900 --peer-listen 127.0.0.1:7901 2>a.log &
$ NODE1=$!
$ rollcall serve --join 127.0.0.1:7901 --data-dir b --listen 127.0.0.1:7910 --peer-listen 127.0.0.1:7911 2>b.log &
$ rollcall serve --join 127.0.0.1:7901 --data-dir c --listen 127.0.0.1:7920 --peer-listen 127.0.0.1:7921 2>c.log &
$ ROLLCALL_ENDPOINTS=127.0.0.1:7900,127.0.0.1:7910,127.0.0.1:7920 rollcall cluster wait --ready --voters 3
ready
```";

const ONE_NODE: &str = "```console
$ rollcall serve --bootstrap --data-dir a --listen 127.0.0.1:7900 --peer-listen 127.0.0.1:7901 2>a.log &
$ ROLLCALL_ENDPOINTS=127.0.0.1:7900 rollcall cluster wait --ready
ready
```";

struct Step {
    command: String,
    output: String,
}

fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    page.split(&format!("```{language}\n")).skip(1).filter_map(|rest| rest.split("```").next()).collect()
}

/// The commands of the blocks in the language `console`.
fn steps(page: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    for line in blocks(page, "console").concat().replace("\\\n", "").lines() {
        match line.strip_prefix("$ ") {
            Some(command) => steps.push(Step { command: command.to_owned(), output: String::new() }),
            None => steps.last_mut().expect("a command before its output").output += &format!("{line}\n"),
        }
    }
    steps
}

/// A [`Port`] occupies its UDP port at 127.0.0.1, which DNS would need. So DNS gets the next address.
fn with_addresses(page: &str, ports: &[Port]) -> String {
    let page = page.replace("--dns-listen 127.0.0.1", "--dns-listen 127.0.0.2").replace("@127.0.0.1", "@127.0.0.2");
    let mut text = String::new();
    for piece in page.split_inclusive(is_no_digit) {
        let number = piece.trim_end_matches(is_no_digit);
        match PORTS.iter().position(|port| *port == number) {
            Some(at) => text += &piece.replace(number, &ports[at].number().to_string()),
            None => text += piece,
        }
    }
    text
}

fn is_no_digit(c: char) -> bool {
    !c.is_ascii_digit()
}

fn shows(page: &str, output: &str) -> bool {
    let [page, output] = [page, output].map(|text| text.split_whitespace().collect::<Vec<_>>().join(" "));
    let parts: Vec<_> = page.split('…').map(str::trim).collect();
    let [first, between @ .., last] = parts.as_slice() else { return page == output };
    let rest = output.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    rest.and_then(|rest| between.iter().try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}

/// Bash in a process group of its own. It kills the group when its input ends, so also if the test is killed.
struct Shell {
    bash: Child,
    exit_codes: Lines<BufReader<ChildStdout>>,
    directory: PathBuf,
}

impl Shell {
    async fn start(directory: &Path) -> Self {
        let program = binary_path("rollcall", "rollcall", "ROLLCALL_BIN").canonicalize().expect("the program");
        std::os::unix::fs::symlink(program, directory.join("rollcall")).expect("a link to the program");
        let mut bash = tokio::process::Command::from(clean_command(Path::new("bash")));
        bash.current_dir(directory).process_group(0).env("no_proxy", "*");
        bash.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut bash = bash.spawn().expect("bash starts");
        let exit_codes = BufReader::new(bash.stdout.take().expect("a pipe")).lines();
        let mut shell = Self { bash, exit_codes, directory: directory.to_owned() };
        assert!(shell.run("trap 'kill -9 -- -$$' EXIT; PATH=$PWD:$PATH").await.0);
        shell
    }

    /// Returns whether the command succeeded, and its standard output.
    async fn run(&mut self, command: &str) -> (bool, String) {
        let directory = self.directory.display();
        let typed =
            format!("{{ {command}\n}} </dev/null >'{directory}/output' 2>>'{directory}/errors.log'; echo $?\n");
        self.bash.stdin.as_mut().expect("a pipe").write_all(typed.as_bytes()).await.expect("the shell reads");
        let Ok(Ok(Some(code))) = tokio::time::timeout(DEADLINE, self.exit_codes.next_line()).await else {
            panic!("the shell did not complete `{command}`");
        };
        (code == "0", fs::read_to_string(self.directory.join("output")).expect("the output"))
    }

    async fn follow(&mut self, Step { command, output: shown }: &Step) {
        let (end, mut pause) = (Instant::now() + DEADLINE, pace(Duration::from_millis(250)));
        loop {
            pause.tick().await;
            let (succeeded, output) = self.run(command).await;
            if succeeded && shows(shown, &output) {
                return;
            }
            if shown.is_empty() || Instant::now() > end {
                let tail = format!("tail ./*.log '{}/errors.log'", self.directory.display());
                let (_, logs) = self.run(&tail).await;
                panic!("`{command}` (succeeded: {succeeded}) printed\n{output}\nThe page shows\n{shown}\n{logs}");
            }
        }
    }

    async fn follow_page(&mut self, page: &str, ports: &[Port]) {
        let steps = steps(&with_addresses(page, ports));
        assert!(!steps.is_empty(), "this text has no commands:\n{page}");
        for step in &steps {
            self.follow(step).await;
        }
    }

    /// Types the blocks in the language `sh`, for which a page shows no output.
    async fn prepare(&mut self, page: &str, ports: &[Port]) {
        for line in blocks(&with_addresses(page, ports), "sh").concat().lines() {
            self.follow(&Step { command: format!("{{ {line}; }} >/dev/null"), output: String::new() }).await;
        }
    }

    /// Saves each block of Python under the name in its first line.
    async fn save_programs(&mut self, page: &str, ports: &[Port]) {
        for program in blocks(&with_addresses(page, ports), "python") {
            let name = program.lines().next().and_then(|line| line.strip_prefix("# ")).expect("the name of a file");
            assert!(self.run(&format!("cat >{name} <<'END'\n{program}END")).await.0);
        }
    }
}

fn first_missing(tools: &[&'static str]) -> Option<&'static str> {
    tools.iter().copied().find(|tool| Command::new(tool).arg("-h").output().is_err())
}

#[tokio::test]
async fn commands_print_what_the_page_shows() {
    if let Some(tool) = first_missing(&["curl", "dig", "python3"]) {
        return skip("the tutorial", Missing::Tool(tool));
    }
    let mut ports = PORTS.map(|_| Port::reserve());
    // The page sorts DNS records, which begin with the port.
    ports.sort_by_key(Port::number);
    let page = fs::read_to_string(workspace().join("docs/start.md")).expect("the page");

    let directory = tempfile::tempdir().expect("a directory");
    let mut shell = Shell::start(directory.path()).await;
    shell.follow_page(&page, &ports).await;
    assert_eq!(shell.run("jobs -r").await.1, "", "the tutorial leaves programs running");
}

#[tokio::test]
async fn examples_of_the_readme_print_what_it_shows() {
    if let Some(tool) = first_missing(&["awk", "curl", "python3"]) {
        return skip("the README's examples", Missing::Tool(tool));
    }
    let ports = PORTS.map(|_| Port::reserve());
    let page = fs::read_to_string(workspace().join("README.md")).expect("the page");
    let (_, examples) = page.split_once("## Try it in three steps").expect("the three steps");
    let (three_steps, agent) = examples.split_once("## Find an agent").expect("the example with an agent");
    // Here the reader copies a command from the script's output, which kills the first node.
    let (before, after) = three_steps.split_once("`Kill a node`").expect("the step that kills a node");
    let script = fs::read_to_string(workspace().join("scripts/run")).expect("the script");
    assert!(script.contains("say \"Kill a node"), "the script does not print the line that the README names");

    let directory = tempfile::tempdir().expect("a directory");
    let mut shell = Shell::start(directory.path()).await;
    shell.follow_page(NODES_OF_THE_SCRIPT, &ports).await;
    // With this `HOME`, the README's `PATH` does not lead to the program of an earlier `./scripts/run`.
    let enter_checkout = format!("export HOME=$PWD TMPDIR=$PWD; cd '{}'", workspace().display());
    assert!(shell.run(&enter_checkout).await.0);
    shell.prepare(before, &ports).await;
    shell.follow_page(before, &ports).await;
    assert!(shell.run("kill -9 $NODE1").await.0, "the first node has ended by itself");
    shell.follow_page(after, &ports).await;

    if let Some(python) = python_tool("python-sdk", "python") {
        // pip downloads nothing, because it finds the other packages in the gate's environment.
        let use_installed_packages = format!(
            "PATH='{}':$PATH; export PIP_NO_INDEX=1 PIP_NO_BUILD_ISOLATION=0 \
             PYTHONPATH=$(python3 -c 'import site; print(site.getsitepackages()[0])')",
            python.parent().expect("a folder").display()
        );
        assert!(shell.run(&use_installed_packages).await.0);
        shell.prepare(agent, &ports).await;
        shell.save_programs(agent, &ports).await;
        shell.follow_page(agent, &ports).await;
    } else {
        skip("the README's agent", Missing::Tool("the packages of the Python SDK"));
    }
    shell.run("kill -9 $(jobs -pr); wait").await;
}

#[tokio::test]
async fn requests_for_any_language_print_what_the_page_shows() {
    if let Some(tool) = first_missing(&["curl"]) {
        return skip("the page for any language", Missing::Tool(tool));
    }
    let ports = PORTS.map(|_| Port::reserve());
    let page = fs::read_to_string(workspace().join("docs/guides/any-language.md")).expect("the page");

    let directory = tempfile::tempdir().expect("a directory");
    let mut shell = Shell::start(directory.path()).await;
    shell.follow_page(ONE_NODE, &ports).await;
    shell.follow_page(&page, &ports).await;
    shell.run("kill -9 $(jobs -pr); wait").await;
}

#[test]
fn only_dots_stand_for_other_output() {
    assert!(shows("web-1  … s\n1 of 1 …", "web-1 4.4 s\n1 of 1 at revision 3\n"));
    for (page, output) in [("", "a"), ("a", "a b"), ("a …", "b a"), ("… a", "a b"), ("… a … b …", "b a")] {
        assert!(!shows(page, output), "{page} is not {output}");
    }
}
