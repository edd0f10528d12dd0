//! Judges settings that are written for other machines, whose files and addresses this one lacks.

use toml::{Table, Value};

use super::Settings;
use super::read::flag_values;
use crate::settings::SettingGroup;

impl Settings {
    /// The faults that these settings would have at a node with a data directory and certificates.
    pub fn faults_elsewhere(values: &Table) -> Vec<String> {
        let (mut settings, mut faults) = (Self::default(), Vec::new());
        let mut fault = |key: &str, message: &str| faults.push(format!("{key}: {message}"));
        for (key, value) in values {
            match flag_values(value.clone()).map(|values| settings.set(key, &values)) {
                Err(message) => fault(key, message),
                Ok(None) => fault(key, "unknown key"),
                Ok(Some(Err(message))) => fault(key, &message),
                Ok(Some(Ok(_))) => {}
            }
        }
        // This stands for the certificates.
        settings.insecure = Some(true);
        settings.check_without_files(&mut fault);
        faults
    }

    /// Applies all rules, except for those about the files and directories that settings name.
    pub(super) fn check_without_files(self, fault: &mut impl FnMut(&str, &str)) {
        self.check(fault);
        let config = self.into_config();
        config.check_rules(&mut |key: &str, message: &str| {
            let form = Self::all().iter().find(|setting| setting.key == key).map(|setting| setting.form);
            if !matches!(form, Some("FILE" | "JSON|FILE" | "DIR")) {
                fault(key, message);
            }
        });
        config.check_strangers(fault);
    }

    /// Whether two values of a key have the same effect, as `60m` and `1h` do. None is the default.
    pub fn mean_the_same(key: &str, values: [Option<&Value>; 2]) -> bool {
        let [one, other] = values.map(|value| {
            let mut settings = Self::default();
            if let Some(value) = value {
                settings.set(key, &flag_values(value.clone()).ok()?)?.ok()?;
            }
            Some(settings.into_config())
        });
        one == other
    }
}
