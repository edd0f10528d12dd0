//! `rollcall cluster backup`.

use std::io::{self, IsTerminal};
use std::os::unix::fs::FileTypeExt;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};

use super::backup_file::{Target, refuse_to_overwrite};
use super::{attempt, client, offline};
use crate::args::{Backup, Global};
use crate::failure::Failure;
use crate::output::{self, ByteProgress, Format};
use crate::process::Signals;

pub(super) async fn run(global: &Global, args: &Backup) -> Result<(), Failure> {
    let mut signals = Signals::new()?;
    tokio::select! {
        result = back_up(global, args) => result,
        _ = signals.next() => Err(Failure::Interrupted),
    }
}

async fn back_up(global: &Global, args: &Backup) -> Result<(), Failure> {
    let client = client(global)?;
    let target = Target::open(args).await?;
    let sink = match &target {
        Target::StandardOutput(stream) | Target::Stream(stream) if stream.is_terminal() => {
            return Err(Failure::Usage {
                what: "a backup is not text: redirect standard output, or name a file".into(),
            });
        }
        Target::StandardOutput(stream) | Target::Stream(stream) => {
            stream.try_clone().map_err(|source| Failure::WriteFile { path: args.file.clone(), source })?
        }
        Target::File(partial) => partial.file()?,
    };
    let backup = attempt("take a backup", client.backup().await)?;
    let endpoint = backup.endpoint().to_owned();
    let received = offline::receive(progress(backup.into_stream()), sink, &args.file).await;
    output::progress("");
    let (summary, write) = (received?, |source| Failure::WriteFile { path: args.file.clone(), source });
    match target {
        Target::StandardOutput(_) => {
            // Standard output has the backup, so the summary goes to standard error.
            match global.output {
                Format::Table => output::note(&format!("received {}", summary.line())),
                Format::Json => output::write_stderr(&(output::json(&summary)? + "\n")),
            }
            return Ok(());
        }
        Target::Stream(stream) => {
            // A pipe cannot be flushed to a disk, and each system says so by another error.
            if stream.metadata().map_err(write)?.file_type().is_block_device() {
                stream.sync_all().map_err(write)?;
            }
        }
        Target::File(partial) => {
            refuse_to_overwrite(args)?;
            partial.finish().map_err(write)?;
        }
    }
    output::show(global.output, &summary, |summary| {
        let mut fields = vec![("backup", format!("{}, from {endpoint}", args.file.display()))];
        fields.extend(summary.fields());
        output::fields(&fields)
    })
}

fn progress(chunks: impl Stream<Item = io::Result<Bytes>> + Send) -> impl Stream<Item = io::Result<Bytes>> + Send {
    let mut progress = ByteProgress::new(None);
    chunks.inspect_ok(move |chunk| progress.add(chunk.len()))
}
