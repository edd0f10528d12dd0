//! `rollcall config`, and a node's settings for other commands.

use std::path::{Path, PathBuf};

use rollcall_client::with_sources;
use rollcall_server::config::{ConfigError, Location, Risk, Settings};
use rollcall_server::settings::{RENAMED, variable_of};
use serde_json::json;

use crate::args::{Config, Global, NodeDirectory};
use crate::failure::Failure;
use crate::output;

/// The package, the archive's unit and `cluster init` all use this file.
const USUAL_FILE: &str = "/etc/rollcall/node.toml";

pub(super) fn run(global: &Global, command: &Config) -> Result<(), Failure> {
    match command {
        Config::Check { file } => {
            let (risks, unused) = check(file).map_err(|source| Failure::ConfigCheck { source })?;
            let warnings: Vec<_> =
                risks.iter().map(|risk| format!("{}; {}", risk.what, risk.help)).chain(unused).collect();
            let answer = json!({ "file": file, "ok": true, "warnings": warnings });
            output::show(global.output, &answer, |_| {
                let warnings = warnings.iter().map(|warning| format!("  warning: {warning}\n"));
                format!("{}: ok\n{}", file.display(), warnings.collect::<String>())
            })
        }
    }
}

/// Returns the risks of a file, and its settings that have no effect.
fn check(file: &Path) -> Result<(Vec<Risk>, Vec<String>), ConfigError> {
    let settings = Settings { config: Some(file.to_owned()), ..Settings::default() };
    settings.resolve().map(|config| (config.risks(), config.unused()))
}

/// What a check of a file found.
#[derive(Debug)]
pub(super) struct CheckedFile {
    pub(super) file: String,
    pub(super) faults: Vec<String>,
    pub(super) risks: Vec<Risk>,
    /// Settings that have no effect.
    pub(super) unused: Vec<String>,
}

/// As [`check`], for a caller that also reports other things.
pub(super) fn examine(file: &Path) -> CheckedFile {
    let (faults, (risks, unused)) = match check(file) {
        Ok(warnings) => (Vec::new(), warnings),
        Err(ConfigError::Faulty { faults }) => (faults, Default::default()),
        Err(error) => (vec![with_sources(&error)], Default::default()),
    };
    CheckedFile { file: file.display().to_string(), faults, risks, unused }
}

/// The settings that `serve` would have with these flags.
pub(super) fn settings(node: &NodeDirectory) -> Settings {
    let flags = Settings { config: node.config.clone(), data_dir: node.data_dir.clone(), ..Settings::default() };
    flags.over(Settings::from_variables())
}

/// A node's data directory, and its addresses if its settings have them.
pub(super) fn locate(node: &NodeDirectory) -> Result<(PathBuf, Location), Failure> {
    if let (Some(data_dir), None) = (&node.data_dir, &node.config) {
        // The variables may be those of another node.
        return Ok((data_dir.clone(), Location::default()));
    }
    let location = settings(node).locate().map_err(|source| Failure::Settings { source })?;
    let what = "name the node's data directory: --data-dir, ROLLCALL_DATA_DIR, or `data_dir` in the file of --config";
    let data_dir = location.data_dir.clone().ok_or_else(|| Failure::Usage { what: what.to_owned() })?;
    Ok((data_dir, location))
}

/// What this machine knows about the settings of a node that is to restart.
pub(super) enum NodeSettings {
    /// There is no file, and the variables are not those of a node.
    Unknown,
    /// The usual file exists, but this user may not read it.
    Unreadable {
        why: String,
    },
    Read {
        origin: String,
        faults: Vec<String>,
    },
}

impl NodeSettings {
    pub(super) fn read(named_file: Option<PathBuf>) -> Self {
        let mut settings = Settings { config: named_file, ..Settings::default() }.over(Settings::from_variables());
        let is_named = settings.config.is_some();
        // A directory that this user may not enter can have the file too.
        if !is_named && Path::new(USUAL_FILE).try_exists().unwrap_or(true) {
            settings.config = Some(USUAL_FILE.into());
        }
        // The image has a variable for the data directory, also if it runs no node.
        let describes_node = settings.config.is_some() || settings.listen.is_some() || settings.auth.is_some();
        let origin = match &settings.config {
            Some(file) => format!("the settings in {}", file.display()),
            None => "the settings in this command's variables".to_owned(),
        };
        let mut faults = match settings.faults_at_restart() {
            Ok(faults) => faults,
            Err(error @ ConfigError::Read { .. }) if !is_named => {
                return Self::Unreadable { why: with_sources(&error) };
            }
            Err(error) => vec![with_sources(&error)],
        };
        faults.extend(renamed_variables());
        if describes_node || !faults.is_empty() { Self::Read { origin, faults } } else { Self::Unknown }
    }

    /// Where the settings are, if they have no fault.
    pub(super) fn accepted(&self) -> Option<String> {
        match self {
            Self::Read { origin, faults } if faults.is_empty() => Some(origin.clone()),
            Self::Read { .. } | Self::Unreadable { .. } | Self::Unknown => None,
        }
    }
}

/// `serve` refuses these while it parses its arguments, so they are not among the faults of the settings.
fn renamed_variables() -> impl Iterator<Item = String> {
    RENAMED.iter().filter_map(|(old_key, new_key)| {
        let old_name = variable_of(old_key);
        std::env::var_os(&old_name).filter(|value| !value.is_empty())?;
        Some(format!("{old_name}: was renamed: write {} instead", variable_of(new_key)))
    })
}
