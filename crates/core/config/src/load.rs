//! From sources to a configuration: defaults, dev mode, files, flags; one merge; one validation.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::config::Config;
use crate::host::Host;
use crate::layer::{Entry, Format, Layer, Source};
use crate::problem::{Origin, Problems};
use crate::read::Values;
use crate::schema::{DEV_OVERLAY, Kind, Setting, setting, setting_of_flag, settings};
use crate::validate::validate;

/// Flags, files and fragments, in the given order.
#[derive(Clone, Debug, Default)]
pub struct Inputs {
    /// `-dev`.
    pub dev: bool,
    /// Files. The files of a directory are in lexical order.
    pub files: Vec<Source>,
    /// Flags that set a key: name without the dash, value. Unknown ones are the caller's to refuse.
    pub flags: Vec<(String, String)>,
    /// `-hcl` fragments.
    pub fragments: Vec<String>,
}

/// Configuration with its warnings.
#[derive(Clone, Debug, PartialEq)]
pub struct Loaded {
    /// The configuration.
    pub config: Config,
    /// Warnings for the user.
    pub warnings: Vec<String>,
    /// Merged values of the configuration.
    pub settings: MergedValues,
}

/// The value of every key after the merge, of those without effect too.
#[derive(Clone, Debug, PartialEq)]
pub struct MergedValues(Values);

impl MergedValues {
    /// Returns a key's value; null for an unknown one.
    #[must_use]
    pub fn get(&self, key: &str) -> &Value {
        self.0.get(key).map_or(&Value::Null, |(value, _)| value)
    }

    pub(crate) fn is_default(&self, key: &str) -> bool {
        self.0.get(key).is_none_or(|(value, _)| *value == default_of(key))
    }

    /// Returns the settings that only take effect on the next start.
    pub fn needing_restart(&self) -> impl Iterator<Item = (&'static str, &Value)> {
        self.0.iter().filter_map(|(key, (value, _))| {
            let setting = setting(key).filter(|setting| !setting.reloadable)?;
            (!self.is_default(key)).then_some((setting.key, value))
        })
    }

    /// Returns the keys whose values differ, in the order of their names.
    pub fn changed<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'static Setting> + 'a {
        self.0
            .iter()
            .filter(|(key, (value, _))| other.get(key) != value)
            .filter_map(|(key, _)| setting(key))
    }

    /// Returns the settings that `new` changes, and that only a restart applies.
    pub fn awaiting_restart<'a>(
        &'a self,
        new: &'a Self,
    ) -> impl Iterator<Item = &'static Setting> + 'a {
        let is_retired = |setting: &Setting| setting.is_used_once && new.is_default(setting.key);
        self.changed(new).filter(move |setting| !setting.reloadable && !is_retired(setting))
    }
}

fn default_of(key: &str) -> Value {
    setting(key).and_then(|setting| serde_json::from_str(setting.default).ok()).unwrap_or_default()
}

/// Merges and validates. Lists from flags come before lists from files; otherwise flags win over
/// files and `-hcl` over both.
pub fn load(inputs: &Inputs, host: &Host) -> Result<Loaded, Problems> {
    let mut merged = Merged::defaults();
    if inputs.dev {
        let source =
            Source { name: String::new(), format: Format::Json, text: DEV_OVERLAY.to_owned() };
        // Ignored settings only cause a warning if the user set them.
        merged.add(Layer { without_effect: Vec::new(), ..Layer::of_source(&source) });
    }
    let flags: Vec<Layer> = inputs
        .flags
        .iter()
        .filter_map(|(flag, text)| {
            setting_of_flag(flag).map(|setting| Layer::of_flag(setting, text))
        })
        .collect();
    let (lists, scalars): (Vec<Layer>, Vec<Layer>) = flags.into_iter().partition(is_list);
    let files = inputs.files.iter().map(Layer::of_source);
    let fragments = inputs.fragments.iter().enumerate().map(|(index, text)| {
        let name =
            if index == 0 { "flag -hcl".to_owned() } else { format!("flag -hcl ({})", index + 1) };
        Layer::of_source(&Source { name, format: Format::Hcl, text: text.clone() })
    });
    for layer in lists.into_iter().chain(files).chain(scalars).chain(fragments) {
        merged.add(layer);
    }
    let Merged { values, mut problems, mut warnings, without_effect, .. } = merged;
    for (reason, keys) in without_effect {
        let keys: Vec<String> = keys.into_iter().map(|key| format!("{key:?}")).collect();
        warnings.push(format!("{} will have no effect: {reason}", keys.join(", ")));
    }
    if problems.iter().any(|problem| problem.in_parsing && problem.origin.line.is_none()) {
        // A whole file is missing, so errors about missing settings would be misleading.
        return Err(Problems(problems));
    }
    let (config, found) = validate(&values, inputs.dev, host, &mut warnings);
    problems.extend(found);
    match config {
        Some(config) if problems.is_empty() => {
            Ok(Loaded { config, warnings, settings: MergedValues(values) })
        }
        _ => Err(Problems(problems)),
    }
}

/// Services and checks of configuration files, in the format of the HTTP API.
#[derive(Debug, Default)]
pub struct Definitions {
    /// Service definitions.
    pub services: Vec<Value>,
    /// Checks outside the service definitions.
    pub checks: Vec<Value>,
    /// Warnings, also about the other settings, which only an agent can apply.
    pub warnings: Vec<String>,
}

/// Returns the services and checks of files. Other settings are checked and named in the warnings.
pub fn definitions(files: &[Source]) -> Result<Definitions, Problems> {
    let mut found = Definitions::default();
    let mut problems = Vec::new();
    for (file, layer) in files.iter().map(|file| (file, Layer::of_source(file))) {
        problems.extend(layer.problems);
        found.warnings.extend(layer.warnings);
        let mut others = BTreeSet::new();
        for Entry { setting, value, .. } in layer.entries {
            match (setting.key, value) {
                ("services", Value::Array(services)) => found.services.extend(services),
                ("checks", Value::Array(checks)) => found.checks.extend(checks),
                (key, _) => others.extend([key]),
            }
        }
        if !others.is_empty() {
            let keys = Vec::from_iter(others).join(", ");
            found.warnings.push(format!("{}: only an agent applies {keys}", file.name));
        }
    }
    if problems.is_empty() { Ok(found) } else { Err(Problems(problems)) }
}

fn is_list(layer: &Layer) -> bool {
    layer.entries.iter().any(|entry| matches!(entry.setting.kind, Kind::TextList))
}

#[derive(Default)]
struct Merged {
    values: Values,
    /// Last entry of each setting that was written with its current name.
    with_current_name: BTreeMap<&'static str, Entry>,
    problems: Vec<crate::problem::Problem>,
    warnings: Vec<String>,
    /// Keys by the reason why they have no effect.
    without_effect: BTreeMap<&'static str, BTreeSet<&'static str>>,
}

impl Merged {
    fn defaults() -> Self {
        let values = settings()
            .map(|row| {
                (
                    row.key,
                    (serde_json::from_str(row.default).unwrap_or_default(), Origin::default()),
                )
            })
            .collect();
        Self { values, ..Self::default() }
    }

    /// Warns if an old name replaces the value of the current one, which Consul 1.8 would keep.
    fn warn_about_old_name(&mut self, entry: &Entry) {
        let Entry { setting, key, origin, .. } = entry;
        if !entry.has_old_name() {
            self.with_current_name.insert(setting.key, entry.clone());
        } else if self.with_current_name.get(setting.key).is_some_and(|it| entry.contradicts(it)) {
            self.warnings.push(format!(
                "{key:?} in {} is an old name and replaces the value of {}; remove one of them",
                origin.source, setting.key
            ));
        }
    }

    fn add(&mut self, layer: Layer) {
        for entry in layer.entries {
            self.warn_about_old_name(&entry);
            let Entry { setting, value, origin, .. } = entry;
            let slot = self.values.entry(setting.key).or_default();
            slot.0 = match (setting.kind, slot.0.take(), value) {
                (
                    Kind::TextList | Kind::Definitions(_),
                    Value::Array(mut items),
                    Value::Array(more),
                ) => {
                    items.extend(more);
                    Value::Array(items)
                }
                (Kind::Any, old, new) if crate::layer::is_list(setting) => {
                    // One block is a list of one.
                    let items = |it| if let Value::Array(items) = it { items } else { vec![it] };
                    [old, new].into_iter().flat_map(items).collect()
                }
                (
                    Kind::TextMap | Kind::DurationMap | Kind::Any,
                    Value::Object(map),
                    Value::Object(more),
                ) => Value::Object(map.into_iter().chain(more).collect::<Map<_, _>>()),
                (_, _, last) => last,
            };
            slot.1 = origin;
        }
        self.problems.extend(layer.problems);
        self.warnings.extend(layer.warnings);
        for (key, reason) in layer.without_effect {
            self.without_effect.entry(reason).or_default().insert(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_is_json_of_its_kind() {
        for row in settings() {
            let value: Value =
                serde_json::from_str(row.default).unwrap_or_else(|e| panic!("{}: {e}", row.key));
            let fits = match row.kind {
                Kind::Bool => value.is_boolean(),
                Kind::Int => value.is_i64(),
                Kind::Float => value.is_number(),
                Kind::Text | Kind::Duration => value.is_string(),
                Kind::TextList | Kind::Definitions(_) => value.is_array(),
                Kind::TextMap | Kind::DurationMap => value.is_object(),
                Kind::Any => true,
            };
            assert!(value.is_null() || fits, "{}", row.key);
            assert!(!row.doc.is_empty(), "{}", row.key);
        }
    }

    #[test]
    fn keys_and_flags_are_unique() {
        let keys: Vec<_> =
            settings().flat_map(|row| [row.key, row.alias]).filter(|key| !key.is_empty()).collect();
        let flags: Vec<_> =
            settings().map(|row| row.flag).filter(|flag| !flag.is_empty()).collect();
        for names in [keys, flags] {
            let spellings: BTreeSet<_> = names.iter().map(|name| name.replace('_', "")).collect();
            assert_eq!(spellings.len(), names.len());
        }
    }
}
