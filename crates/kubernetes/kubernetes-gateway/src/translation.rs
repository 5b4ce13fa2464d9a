//! Translation of all resources.

use std::collections::BTreeMap;

use kube::ResourceExt as _;
use kubernetes_catalog::Instances;
use model::ConfigEntry;

use crate::ObjectName;
use crate::api::{Kind, name_of};
use crate::backends::Backends;
use crate::class::{self, Classes};
use crate::gateway::{GatewayPlan, GatewayReport};
use crate::grants::Grants;
use crate::input::{Context, Objects};
use crate::names::{EntryKey, key_of};
use crate::route::{self, Gateways, RouteReport};

/// State that the resources ask for. It does not depend on the order of the input.
#[derive(Default)]
pub struct Translation {
    /// Gateways that need pods.
    pub gateways: BTreeMap<ObjectName, GatewayPlan>,
    /// Entries of gateways, certificates and routes.
    pub entries: BTreeMap<EntryKey, ConfigEntry>,
    /// Endpoints of the Kubernetes Services that the entries name.
    pub endpoints: Instances,
    pub(crate) classes: Classes,
    pub(crate) gateway_reports: BTreeMap<ObjectName, GatewayReport>,
    pub(crate) route_reports: BTreeMap<(Kind, ObjectName), RouteReport>,
}

/// Translates the resources that belong to this controller.
#[must_use]
pub fn translate(objects: &Objects, context: &Context<'_>) -> Translation {
    let classes = class::own(&objects.classes, context.cluster);
    let grants = Grants::new(&objects.grants);
    let reports = BTreeMap::from_iter(objects.gateways.iter().filter_map(|gateway| {
        let class = classes.get(&gateway.0.spec.gateway_class_name)?;
        let report = GatewayReport::new(gateway, class, &objects.jwt_policies, &grants, context);
        Some((gateway.0.key(), report))
    }));
    if reports.is_empty() {
        return Translation { classes, ..Translation::default() };
    }
    let mut entries = Vec::from_iter(reports.values().flat_map(|it| it.entries.iter().cloned()));
    let namespaces = objects.namespaces.iter().map(|it| (name_of(&it.metadata).1, it.labels()));
    let mut gateways = Gateways { reports, namespaces: namespaces.collect() };
    let mut backends = Backends::new(objects, context, &grants);
    let mut routes = Vec::from_iter(objects.routes());
    routes
        .sort_by_cached_key(|(_, it)| (it.created(), format!("{}/{}", it.namespace(), it.name())));
    let mut route_reports = BTreeMap::new();
    for (kind, route) in routes {
        if let Some((report, own)) =
            route::translate(kind, route, &mut gateways, &mut backends, context.datacenter)
        {
            route_reports.insert((kind, route.key()), report);
            entries.extend(own);
        }
    }
    let served = route_reports.values().filter(|report| !report.entries.is_empty());
    let used = served.flat_map(|report| &report.findings.references.endpoints).collect();
    let plans =
        gateways.reports.iter().filter_map(|(key, it)| Some((key.clone(), it.plan(context)?)));
    Translation {
        gateways: plans.collect(),
        entries: entries.into_iter().map(|entry| (key_of(&entry), entry)).collect(),
        endpoints: backends.into_instances(&used),
        classes,
        gateway_reports: gateways.reports,
        route_reports,
    }
}
