//! Tests from manifests to entries and statuses.

mod backends;
mod gateways;
mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kubernetes_catalog::cached_pod::SlimPod;
use kubernetes_catalog::teams::Roster;
use mesh_effects::Observation;
use model::entry::{EntryFields, HttpRoute, HttpRule};
use operator_api::gateway_api::CONTROLLER_NAME;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::*;

const RESERVED_PORT: u16 = 19_000;

/// Kubernetes and Consul. Objects are named `KIND NAMESPACE/NAME`.
#[derive(Default)]
struct World {
    documents: BTreeMap<String, Value>,
    mesh: MeshView,
    roster: Roster,
    observation: Observation,
    catalog: BTreeSet<String>,
    unwritten: BTreeMap<EntryKey, String>,
    state: GatewayState,
    passes: i64,
}

impl World {
    /// Returns a cluster with the Gateway `shop/edge` and the Service `shop/web`.
    fn new() -> Self {
        let addresses = vec!["192.0.2.1".to_owned()];
        let state = GatewayState { addresses, has_ready_pod: true, ..GatewayState::default() };
        let mut world = Self { state, ..Self::default() };
        world.set("GatewayClass /concord", &format!("spec: {{controllerName: {CONTROLLER_NAME}}}"));
        world.listeners("[{name: http, port: 80, protocol: HTTP}]");
        world.service("shop/web", "[{addresses: [10.0.0.1]}]");
        world
    }

    /// Creates or changes an object. Later objects are younger.
    fn set(&mut self, id: &str, yaml: &str) {
        let (namespace, name) = id.split_once(' ').unwrap().1.split_once('/').unwrap();
        let created = time(self.documents.len().try_into().unwrap());
        let stored = self.documents.entry(id.to_owned()).or_insert(json!({"metadata": {
            "namespace": namespace, "name": name, "uid": name, "creationTimestamp": created,
        }}));
        let generation = &mut stored["metadata"]["generation"];
        *generation = json!(generation.as_i64().unwrap_or(0) + 1);
        for (key, value) in serde_yaml::from_str::<BTreeMap<String, Value>>(yaml).unwrap() {
            let parent = if key == "labels" { &mut stored["metadata"] } else { &mut *stored };
            parent[key] = value;
        }
    }

    fn listeners(&mut self, listeners: &str) {
        self.set(GATEWAY, &format!("spec: {{gatewayClassName: concord, listeners: {listeners}}}"));
    }

    fn service(&mut self, name: &str, endpoints: &str) {
        self.set(&format!("Service {name}"), "spec: {selector: {app: web}, ports: [{port: 80}]}");
        let label = format!("kubernetes.io/service-name: {}", name.split_once('/').unwrap().1);
        let slice = format!(
            "{{labels: {{{label}}}, addressType: IPv4, ports: [{{port: 8080}}], endpoints: {endpoints}}}"
        );
        self.set(&format!("EndpointSlice {name}"), &slice);
    }

    fn route(&mut self, id: &str, fields: &str) {
        self.set(id, &format!("spec: {{parentRefs: [{{name: edge, namespace: shop}}], {fields}}}"));
    }

    fn secret(&mut self, name: &str, secret: &Secret) {
        self.set(&format!("Secret {name}"), &json!({"data": secret.data}).to_string());
    }

    fn list<T: DeserializeOwned>(&self, kind: &str) -> Vec<Arc<T>> {
        let all = self.documents.iter().filter(|(id, _)| id.split(' ').next() == Some(kind));
        all.map(|(_, document)| Arc::new(T::deserialize(document).unwrap())).collect()
    }

    fn objects(&self) -> Objects {
        let pods = self.list::<SlimPod>("Pod").into_iter();
        Objects {
            classes: self.list("GatewayClass"),
            gateways: self.list("Gateway"),
            http_routes: self.list("HTTPRoute"),
            grpc_routes: self.list("GRPCRoute"),
            tcp_routes: self.list("TCPRoute"),
            tls_routes: self.list("TLSRoute"),
            grants: self.list("ReferenceGrant"),
            tls_policies: self.list("BackendTLSPolicy"),
            jwt_policies: self.list("GatewayPolicy"),
            namespaces: self.list("Namespace"),
            services: self.list("Service"),
            slices: self.list("EndpointSlice"),
            pods: pods.map(|pod| Arc::new(Arc::unwrap_or_clone(pod).into())).collect(),
        }
    }

    /// Translates once and stores the statuses. Also returns the objects whose status has changed.
    fn pass(&mut self) -> (Translation, Vec<String>) {
        let (objects, cluster) = (self.objects(), ("consul".to_owned(), "main".to_owned()));
        let served = objects.served_gateways(&cluster).into_iter().map(|it| it.0.key());
        let read = |name: ObjectName| {
            let document = self.documents.get(&format!("Secret {}/{}", name.0, name.1)).cloned();
            let secret = document.map(|it| serde_json::from_value(it).unwrap());
            (name, Certificate::parse(secret.as_ref()))
        };
        let context = Context {
            cluster: &cluster,
            datacenter: "dc1",
            certificate_directory: "/tls",
            reserved_ports: &[RESERVED_PORT],
            identities: &served.map(|it| (it.clone(), Ok(format!("{}-{}", it.0, it.1)))).collect(),
            certificates: &objects.secrets(&cluster).into_iter().map(read).collect(),
            mesh: &self.mesh,
            roster: &self.roster,
            may_use: &|namespace, service| {
                namespace == "consul" || kubernetes_catalog::teams::owns(namespace, service)
            },
        };
        let translation = translate(&objects, &context);
        self.passes += 1;
        let observed = Observed {
            gateways: &translation
                .gateways
                .keys()
                .map(|it| (it.clone(), self.state.clone()))
                .collect(),
            unwritten: &self.unwritten,
            mesh: Some(&self.observation),
            catalog: Some(&self.catalog),
            now: &time(self.passes),
        };
        let mut changed = Vec::new();
        for update in translation.statuses(&objects, &observed) {
            let id =
                format!("{} {}/{}", update.kind.as_str(), update.namespace.unwrap(), update.name);
            self.documents.get_mut(&id).unwrap()["status"] = update.status;
            changed.push(id);
        }
        (translation, changed)
    }

    /// Translates, and checks that a second pass writes nothing.
    fn settle(&mut self) -> Translation {
        let ((first, _), (second, changed)) = (self.pass(), self.pass());
        assert!(changed.is_empty(), "{changed:?}");
        assert_eq!(first.entries, second.entries);
        assert!(
            second.entries.values().all(|it| is_generated(it, "dc1") && !is_generated(it, "dc2"))
        );
        second
    }

    /// Sets the rules of [`ROUTE`], and returns their translation.
    fn rules(&mut self, rules: &str) -> Vec<HttpRule> {
        self.route(ROUTE, &format!("rules: {rules}"));
        entries::<HttpRoute>(&self.settle())[0].rules.to_vec()
    }

    fn status(&self, id: &str) -> &Value {
        &self.documents[id]["status"]
    }

    /// Returns the conditions of a part of a status that are not plainly true.
    fn problems(&self, id: &str, pointer: &str) -> String {
        let mut problems = Vec::new();
        for it in self.status(id).pointer(pointer).unwrap()["conditions"].as_array().unwrap() {
            assert_eq!(it["observedGeneration"], self.documents[id]["metadata"]["generation"]);
            let [kind, status, reason] =
                ["type", "status", "reason"].map(|key| it[key].as_str().unwrap());
            problems.extend((kind != reason).then(|| format!("{kind}={status}/{reason}")));
        }
        problems.join(" ")
    }

    fn route_problems(&self, id: &str) -> String {
        self.problems(id, "/parents/0")
    }
}

const GATEWAY: &str = "Gateway shop/edge";
const ROUTE: &str = "HTTPRoute shop/web";
const TO_WEB: &str = "rules: [{backendRefs: [{name: web, port: 80}]}]";

fn time(seconds: i64) -> String {
    jiff::Timestamp::from_second(1_800_000_000 + seconds).unwrap().to_string()
}

fn entries<T: EntryFields>(translation: &Translation) -> Vec<T> {
    translation.entries.values().filter_map(|entry| entry.get().cloned()).collect()
}

fn grant(from_kind: &str, to: &str) -> String {
    format!(
        "spec: {{from: [{{group: {}, kind: {from_kind}, namespace: shop}}], to: [{to}]}}",
        api::GROUP
    )
}

/// Returns a Secret with a certificate that expires at the start of a year.
fn tls_secret(algorithm: &'static rcgen::SignatureAlgorithm, year: i32) -> Secret {
    let key = rcgen::KeyPair::generate_for(algorithm).unwrap();
    let mut parameters = rcgen::CertificateParams::new(["shop.test".to_owned()]).unwrap();
    parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
    let chain = parameters.self_signed(&key).unwrap().pem();
    let files = [("tls.crt", chain), ("tls.key", key.serialize_pem())];
    let data = files.map(|(name, text)| (name.to_owned(), ByteString(text.into_bytes())));
    Secret { data: Some(data.into()), ..Secret::default() }
}
