//! Annotations of a Service, in the syntax of consul-k8s.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;
use model::{InvalidMeta, META_PAIRS_MAX, TextMap, Weights, reserved};

/// Prefixes of the annotations. If a Service has both forms of an annotation, the last one applies.
pub(crate) const PREFIXES: [&str; 2] = ["consul.hashicorp.com/service-", "concord.dev/service-"];
/// Start of the annotations with metadata, after the prefix.
pub(crate) const META: &str = "meta-";
/// Maximum number of metadata pairs from annotations and ports. The sync adds up to seven more.
pub(super) const OWN_PAIRS_MAX: usize = META_PAIRS_MAX - 7;

/// Port that an annotation selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PortChoice<'a> {
    /// Name of a port of the Service.
    Name(&'a str),
    /// Any port number.
    Number(i32),
}

/// Reason why an annotation is ignored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Invalid {
    #[error("use true or false")]
    Flag,
    #[error("use the name of a port of the Service, or a number from 1 to 65535")]
    Port,
    #[error("use a number from 1 to 65535")]
    Weight,
    #[error("this metadata key is reserved, choose another one")]
    ReservedKey,
    #[error("{0}")]
    Pair(String),
    #[error("use at most {0} annotations with metadata")]
    TooManyPairs(usize),
    #[error("use at most {0} bytes of tags and metadata")]
    TooLarge(usize),
    #[error("only service-sync, -name, -port, -tags, -weight and -meta-KEY are supported")]
    Unknown,
}

/// Settings in the annotations of a Service.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Annotations<'a> {
    pub sync: Option<bool>,
    pub name: Option<&'a str>,
    pub port: Option<PortChoice<'a>>,
    pub tags: Vec<String>,
    pub meta: TextMap,
    pub weights: Weights,
    /// Message for each annotation that is ignored.
    pub ignored: Vec<String>,
}

impl<'a> Annotations<'a> {
    /// Parses the annotations. An invalid one does not affect the others.
    pub fn of(service: &'a Service) -> Self {
        let mut settings = BTreeMap::new();
        for prefix in PREFIXES {
            for (name, value) in service.annotations() {
                settings.extend(name.strip_prefix(prefix).map(|setting| (setting, (name, value))));
            }
        }
        let mut parsed = Self::default();
        for (setting, (name, value)) in settings {
            let outcome = match setting.strip_prefix(META) {
                Some(key) => parsed.add_meta(key, value),
                None => parsed.set(service, setting, value.trim()),
            };
            if let Err(cause) = outcome {
                parsed.ignored.push(format!("annotation {name} has no effect: {cause}"));
            }
        }
        parsed
    }

    fn set(&mut self, service: &Service, setting: &str, value: &'a str) -> Result<(), Invalid> {
        let number = value.parse::<u16>().ok().filter(|number| *number > 0);
        match setting {
            // Charts render unset values as empty annotations.
            _ if value.is_empty() => {}
            "sync" => self.sync = Some(lenient::parse_bool(value).ok_or(Invalid::Flag)?),
            "name" => self.name = Some(value),
            "tags" => self.tags = split_tags(value),
            "weight" => self.weights.passing = number.ok_or(Invalid::Weight)?.into(),
            "port" if super::ports(service).iter().any(|it| it.name.as_deref() == Some(value)) => {
                self.port = Some(PortChoice::Name(value));
            }
            "port" => self.port = Some(PortChoice::Number(number.ok_or(Invalid::Port)?.into())),
            _ => return Err(Invalid::Unknown),
        }
        Ok(())
    }

    fn add_meta(&mut self, key: &str, value: &str) -> Result<(), Invalid> {
        check_pair(key, value)?;
        if self.meta.len() >= OWN_PAIRS_MAX {
            return Err(Invalid::TooManyPairs(OWN_PAIRS_MAX));
        }
        self.meta.insert(key.to_owned(), value.to_owned());
        Ok(())
    }
}

/// Checks that an annotation may set a metadata pair.
pub(crate) fn check_pair(key: &str, value: &str) -> Result<(), Invalid> {
    if reserved::is_meta_key(key) {
        return Err(Invalid::ReservedKey);
    }
    let pair = TextMap::from([(key.to_owned(), value.to_owned())]);
    if let Err(InvalidMeta::Pair { reason, .. }) = model::validate_meta(&pair) {
        return Err(Invalid::Pair(reason));
    }
    Ok(())
}

/// Splits a list at its commas. `\,` is a comma inside of a tag.
pub(crate) fn split_tags(list: &str) -> Vec<String> {
    let mut previous = ',';
    let is_separator = |next: char| std::mem::replace(&mut previous, next) != '\\' && next == ',';
    let tags = list.split(is_separator).map(str::trim).filter(|tag| !tag.is_empty());
    tags.map(|tag| tag.replace("\\,", ",")).collect()
}
