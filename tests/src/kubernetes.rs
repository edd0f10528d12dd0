//! A real control plane of Kubernetes, without a kubelet. `tests/kubernetes/control-plane` says what runs.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::docker::workspace;
use crate::python::python_tool;
use crate::skip::{Missing, skip};

/// A control plane in a network namespace of its own. It ends with its test.
#[derive(Debug)]
pub struct ControlPlane {
    name: String,
    /// Removes everything when the pipe to it is closed, so also if the test is killed.
    holder: Child,
}

impl ControlPlane {
    /// Returns `None` if this machine cannot run one; then the test is skipped.
    pub fn start(test: &str) -> Option<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        if python_tool("kubernetes", "kube-apiserver").is_none() {
            skip(test, Missing::Tool("Kubernetes"));
            return None;
        }
        let trial = Command::new("unshare").args(["--net", "--mount", "ip", "link"]).output();
        if !trial.is_ok_and(|output| output.status.success()) {
            skip(test, Missing::Root("`ip` cannot make a network namespace".to_owned()));
            return None;
        }
        let name = format!("rollcall-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let mut holder = script(&name, "hold");
        // A signal to the test's process group must not end the holder.
        holder.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
        let mut plane = Self { name, holder: holder.spawn().expect("the script starts") };
        let mut line = String::new();
        BufReader::new(plane.holder.stdout.take().expect("a pipe")).read_line(&mut line).expect("text");
        assert_eq!(line, "ready\n", "the control plane did not start");
        Some(plane)
    }

    /// Its name for the script, and that of its network namespace.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// A program in the network namespace, with `KUBECONFIG`. It may be `kubectl` or `helm`.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = script(&self.name, "run");
        command.arg(program);
        command
    }

    /// Moves the calling thread into the network namespace, with all threads and programs that it starts from now on.
    pub fn enter(&self) {
        let namespace = File::open(format!("/run/netns/{}", self.name)).expect("the network namespace");
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).expect("root may enter it");
    }

    /// Kills `apiserver`, `etcd`, `controllers` or `scheduler`.
    pub fn stop_part(&self, part: &str) {
        assert!(script(&self.name, "stop").arg(part).status().expect("the script starts").success());
    }

    /// Starts a part again. For the API server, it waits until that is ready.
    pub fn start_part(&self, part: &str) {
        assert!(script(&self.name, "start").arg(part).status().expect("the script starts").success());
    }
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        let _ = self.holder.wait();
    }
}

fn script(name: &str, verb: &str) -> Command {
    let mut command = Command::new(workspace().join("tests/kubernetes/control-plane"));
    command.args([name, verb]);
    command
}
