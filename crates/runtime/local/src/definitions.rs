//! The services and checks of configuration files. They are checked together before the first one is
//! registered, so that `consul validate` finds their mistakes and a reload changes all or nothing.

use std::collections::BTreeMap;

use model::{Json, NodeName, ServiceId, Token};

use crate::build::{
    Rules, build_service, build_service_as, build_service_checks, build_standalone_check,
};
use crate::error::LocalError;
use crate::load::{OpenError, service_id};
use crate::sidecar;
use crate::spec::{CheckSpec, ServiceSpec, StandaloneCheckSpec};

/// Valid definitions. Their registration can still fail because of the agent's settings or its
/// other registrations, for example if no port is left for a sidecar.
#[derive(Debug)]
pub struct Definitions {
    /// Services with their checks.
    pub services: Vec<ServiceSpec>,
    /// Checks outside of a service's block.
    pub checks: Vec<StandaloneCheckSpec>,
}

impl Definitions {
    /// Reads definitions in the format of the HTTP API, as the `config` crate returns them.
    ///
    /// # Errors
    /// Names the first definition that no agent would register.
    pub fn read(services: &[Json], checks: &[Json]) -> Result<Self, OpenError> {
        Ok(Self {
            services: services.iter().map(read_service).collect::<Result<_, _>>()?,
            checks: checks.iter().map(read_check).collect::<Result<_, _>>()?,
        })
    }

    /// Returns warnings about definitions that are valid, but most likely wrong.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut outside = BTreeMap::<&ServiceId, Vec<&CheckSpec>>::new();
        for spec in &self.checks {
            outside.entry(&spec.service_id).or_default().push(&spec.check);
        }
        let warning = |spec: &ServiceSpec| {
            let given = spec.sidecar().filter(|given| !sidecar::has_default_checks(given))?;
            let id = service_id(spec);
            let outside = outside.get(&sidecar::sidecar_id(&id)).into_iter().flatten().copied();
            sidecar::missing_alias(&id, given.check.iter().chain(&given.checks).chain(outside))
        };
        self.services.iter().filter_map(warning).collect()
    }
}

fn read_service(json: &Json) -> Result<ServiceSpec, OpenError> {
    let spec: ServiceSpec = serde_json::from_value(json.clone())?;
    check_service(&spec)
        .map_err(|cause| OpenError::Service { name: spec.name.to_string(), cause })?;
    Ok(spec)
}

fn check_service(spec: &ServiceSpec) -> Result<(), LocalError> {
    let node = NodeName::default();
    let service = build_service(spec)?;
    build_service_checks(&node, &service, spec)?;
    let Some(given) = spec.sidecar() else { return Ok(()) };
    let mut sidecar = sidecar::definition(given, &service, &spec.token);
    // The agent chooses a missing port when it registers the sidecar.
    sidecar.port = sidecar.port.max(1);
    build_service_checks(&node, &build_service_as(&sidecar, Rules::OfSidecars)?, &sidecar).map(drop)
}

fn read_check(json: &Json) -> Result<StandaloneCheckSpec, OpenError> {
    let text = |key: &str| json[key].as_str().unwrap_or_default().to_owned();
    let mut check: CheckSpec = serde_json::from_value(json.clone())?;
    if check.check_id.is_empty() {
        check.check_id = text("ID").into();
    }
    let (service_id, token) = (text("ServiceID").into(), Token::new(text("Token")));
    let spec = StandaloneCheckSpec { service_id, token, check };
    build_standalone_check(&NodeName::default(), &spec, None)
        .map_err(|cause| OpenError::Check { name: spec.check.name.clone(), cause })?;
    Ok(spec)
}
