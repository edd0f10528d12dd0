//! A backup job keeps its program while the cluster is upgraded.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rollcall_tests::{Cluster, Node, clean_command, rollcall};
use serde_json::Value;

use crate::answers::Rules;
use crate::command_line::run;
use crate::release::previous_program;
use crate::upgrade::{assert_cannot_go_back, restart};

const DEADLINE: Duration = Duration::from_secs(60);

#[tokio::test]
async fn both_programs_take_backups_before_and_after_the_upgrade() {
    let Some(old) = previous_program("backups by the previous release") else { return };
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("backup");
    let mut node = Node::new(directory.path(), "node", Vec::new());
    node.set_program(Some(&old));
    let mut cluster = Cluster::bootstrap(directory, vec![node]).await;
    let node = &mut cluster.nodes[0];
    node.api.register("kept", 600_000).await;
    assert_takes_backup(rollcall(), node, &file);

    restart(node, None).await;
    node.ready(DEADLINE).await;
    for (number, program) in [clean_command(&old), rollcall()].into_iter().enumerate() {
        assert_eq!(assert_takes_backup(program, node, &file)["instances"], 1);
        // Until the upgrade is finished, a backup is a way back to the release.
        let restored = file.with_file_name(format!("restored-{number}"));
        run(clean_command(&old).args(["cluster", "restore"]).arg(&file).arg("--data-dir").arg(restored));
    }

    run(rollcall().args(["cluster", "upgrade", "--finish", "--endpoint", &node.client_address()]));
    assert_eq!(assert_takes_backup(clean_command(&old), node, &file)["instances"], 1);

    // Now only a backup leads back. An attempt without one does no harm.
    node.api.register("later", 600_000).await;
    assert_cannot_go_back(node, &old).await;
    assert_eq!(node.api.ids("consistency=linearizable").await.expect("a list"), ["kept", "later"]);
}

/// Lets a program take a backup, and returns its summary. The current program must build that state from the file.
pub(crate) fn assert_takes_backup(mut program: Command, node: &Node, file: &Path) -> Value {
    let summary = |command: &mut Command| -> Value {
        serde_json::from_str(&run(command.arg(file).args(["-o", "json"]))).expect("output of JSON")
    };
    let taken = summary(program.args(["cluster", "backup", "--overwrite", "--endpoint", &node.client_address()]));
    let differences = Rules::default().differences(&taken, &summary(rollcall().args(["cluster", "verify"])));
    assert!(differences.is_empty(), "{program:?}: {differences:?}");
    taken
}
