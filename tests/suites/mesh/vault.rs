//! Vault as the certificate authority, with a simulated Vault. `cargo xtask programs` tests a real
//! one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DnType, IsCa, Issuer,
    KeyPair, PublicKeyData, SanType, SubjectPublicKeyInfo,
};
use serde_json::{Value, json};
use tests::https::{HttpsServer, Request};
use tests::proxies::{RunningEnvoy, connect, echo_at, register};
use tests::{Agent, Program, eventually};
use x509_parser::pem::Pem;
use x509_parser::prelude::{ParsedExtension, X509Certificate};

use crate::{GRPC, TIMEOUT};

/// State of a Vault with several issuers for each mount, as since version 1.11.
#[derive(Default)]
struct Mounts {
    /// Certificates and keys of the default issuers.
    issuers: BTreeMap<String, (String, KeyPair)>,
    new_key: Option<KeyPair>,
    new_certificate: String,
    renewals: usize,
    /// Issuers of the certificate in the root mount.
    root_issuers: String,
    /// Secret IDs of an `AppRole`, each for one login.
    secret_ids: Vec<&'static str>,
    /// The token has reached its maximum lifetime, so a renewal cannot extend it.
    is_capped: bool,
    /// The token has no permissions, which the next login gives it.
    lacks_policy: bool,
    /// URI that it adds to leaf certificates.
    extra_uri: Option<&'static str>,
}

impl Mounts {
    fn sign(&self, mount: &str, key: &impl PublicKeyData, params: &CertificateParams) -> Value {
        let (certificate, own_key) = &self.issuers[mount];
        let issuer = Issuer::from_ca_cert_pem(certificate, own_key).expect("an issuer");
        let signed = params.signed_by(key, &issuer).expect("a certificate").pem();
        json!({"certificate": signed.trim(), "issuing_ca": certificate.trim()})
    }

    fn token(&self) -> (u16, String) {
        let seconds = if self.is_capped { 1 } else { 4 };
        let auth = json!({"client_token": "s.token", "lease_duration": seconds, "renewable": true});
        (200, json!({"auth": auth}).to_string())
    }

    fn handle(&mut self, request: &Request) -> (u16, String) {
        let body: Value = serde_json::from_str(&request.body).unwrap_or_default();
        let text = |field: &str| body[field].as_str().unwrap_or_default();
        let requested_key =
            || CertificateSigningRequestParams::from_pem(text("csr")).expect("a CSR").public_key;
        let (mount, path) =
            request.path.trim_start_matches("/v1/").split_once('/').expect("a mount");
        let data = match path {
            "ca/pem" => {
                return (
                    200,
                    self.issuers.get(mount).map(|(pem, _)| pem.clone()).unwrap_or_default(),
                );
            }
            "ca_chain" => return (200, format!("{}{}", self.issuers[mount].0, self.root_issuers)),
            "approle/login" => {
                let Some(at) = self.secret_ids.iter().position(|id| *id == text("secret_id"))
                else {
                    return (400, r#"{"errors": ["invalid secret id"]}"#.into());
                };
                self.secret_ids.remove(at);
                (self.is_capped, self.lacks_policy) = (false, false);
                return self.token();
            }
            _ if request.header("x-vault-token") != "s.token" => {
                return (403, r#"{"errors": ["permission denied"]}"#.into());
            }
            "token/lookup-self" => json!({"renewable": true}),
            "token/renew-self" => {
                self.renewals += 1;
                return self.token();
            }
            _ if self.lacks_policy => return (403, r#"{"errors": ["permission denied"]}"#.into()),
            "root/generate/internal" => {
                let key = KeyPair::generate().expect("a key");
                let pem = authority(text("common_name")).self_signed(&key).expect("a root").pem();
                self.issuers.insert(mount.to_owned(), (pem.clone(), key));
                json!({"certificate": pem})
            }
            "root/sign-intermediate" => {
                self.sign(mount, &requested_key(), &authority(text("common_name")))
            }
            "root/sign-self-issued" => {
                let block = &blocks(text("certificate"))[0];
                let root = block.parse_x509().expect("a root");
                if root.issuer() != root.subject() {
                    return (400, r#"{"errors": ["given certificate is not self-issued"]}"#.into());
                }
                let name = root
                    .subject()
                    .iter_common_name()
                    .next()
                    .and_then(|it| it.as_str().ok())
                    .expect("a name");
                // Vault keeps the key identifier, by which the certificates of that root name it.
                let mut params = authority(name);
                let id = key_id(&root).expect("a key identifier");
                params.key_identifier_method = rcgen::KeyIdMethod::PreSpecified(id.to_vec());
                let key = SubjectPublicKeyInfo::from_der(root.public_key().raw).expect("a key");
                self.sign(mount, &key, &params)
            }
            "intermediate/generate/internal" => {
                let key = self.new_key.insert(KeyPair::generate().expect("a key"));
                json!({"csr": CertificateParams::default().serialize_request(key).and_then(|it| it.pem()).expect("a CSR")})
            }
            "intermediate/set-signed" => {
                text("certificate").clone_into(&mut self.new_certificate);
                json!({"mapping": {"a-root": "", "new": "key"}})
            }
            "config/issuers" if text("default") == "new" => {
                let issuer =
                    (self.new_certificate.clone(), self.new_key.take().expect("a new key"));
                self.issuers.insert(mount.to_owned(), issuer);
                json!({})
            }
            "roles/leaf-cert" => return (200, String::new()),
            "sign/leaf-cert" => {
                let hosts: Vec<String> =
                    text("alt_names").split_terminator(',').map(str::to_owned).collect();
                let mut params = CertificateParams::new(hosts).expect("host names");
                let uris = std::iter::once(text("uri_sans")).chain(self.extra_uri);
                params
                    .subject_alt_names
                    .extend(uris.map(|uri| SanType::URI(uri.try_into().expect("a URI"))));
                let now = rcgen::date_time_ymd(1970, 1, 1)
                    + SystemTime::UNIX_EPOCH.elapsed().expect("after 1970");
                (params.not_before, params.not_after) =
                    (now - Duration::from_mins(1), now + Duration::from_hours(72));
                self.sign(mount, &requested_key(), &params)
            }
            _ => return (404, String::new()),
        };
        (200, json!({"data": data}).to_string())
    }
}

fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn blocks(pem: &str) -> Vec<Pem> {
    Pem::iter_from_buffer(pem.as_bytes()).map(|block| block.expect("PEM")).collect()
}

/// Returns whether each certificate in a chain is signed by the next one.
fn is_chain(pem: &str) -> bool {
    let blocks = blocks(pem);
    let chain: Vec<_> =
        blocks.iter().map(|block| block.parse_x509().expect("a certificate")).collect();
    chain.windows(2).all(|pair| {
        // TLS libraries find the issuer by its key identifier.
        let issuer_id = pair[0].iter_extensions().find_map(|it| match it.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => Some(id.key_identifier.as_ref()?.0),
            _ => None,
        });
        issuer_id.is_none_or(|id| Some(id) == key_id(&pair[1]))
            && pair[0].verify_signature(Some(pair[1].public_key())).is_ok()
    })
}

fn key_id<'a>(certificate: &X509Certificate<'a>) -> Option<&'a [u8]> {
    certificate.iter_extensions().find_map(|it| match it.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
        _ => None,
    })
}

struct SimulatedVault {
    mounts: Arc<Mutex<Mounts>>,
    server: HttpsServer,
    dir: tempfile::TempDir,
}

impl SimulatedVault {
    fn start() -> Self {
        let (mounts, dir) =
            (Arc::new(Mutex::new(Mounts::default())), tempfile::tempdir().expect("a folder"));
        let shared = Arc::clone(&mounts);
        let server =
            HttpsServer::start(move |request| shared.lock().expect("no panic").handle(request));
        std::fs::write(dir.path().join("ca.pem"), server.ca()).expect("written");
        Self { mounts, server, dir }
    }

    fn mounts(&self) -> MutexGuard<'_, Mounts> {
        self.mounts.lock().expect("no panic")
    }

    fn config(&self, token: &str) -> Value {
        json!({
            "Address": self.server.url(), "Token": token, "CAFile": self.dir.path().join("ca.pem"),
            "RootPKIPath": "root", "IntermediatePKIPath": "dc1/",
        })
    }
}

fn active_root(agent: &Agent) -> String {
    eventually("a root", TIMEOUT, || {
        let roots = agent.get_json("/v1/connect/ca/roots");
        roots["Roots"][0]["RootCert"].as_str().map(str::to_owned).ok_or_else(|| roots.to_string())
    })
}

#[test]
fn the_provider_changes_while_connections_are_opened() {
    let (vault, agent) =
        (SimulatedVault::start(), Agent::server(&Program::ours(), &["-node=n1", GRPC]));
    let (address, dir) = (agent.address(), vault.dir.path());
    echo_at(address.port(5000));
    register(&agent, "api", 5000, 21000, &[]);
    register(&agent, "web", 81, 21001, &[("api", 9001)]);
    let _proxies = crate::both(&agent, dir);
    eventually("web reaches api", TIMEOUT, || connect(address.port(9001)));
    let change = |provider: &str, config: Value| {
        let change = json!({"Provider": provider, "Config": config}).to_string();
        agent.request("PUT", "/v1/connect/ca/configuration", change.as_bytes()).expect("a response")
    };
    let first = active_root(&agent);
    assert!(change("vault", vault.config("wrong")).text().contains("permission denied"));
    assert_eq!(active_root(&agent), first);

    let changes = || {
        for (number, (provider, config)) in
            (2..).zip([("vault", vault.config("s.token")), ("consul", json!({}))])
        {
            let old_root = active_root(&agent);
            let changed = change(provider, config);
            assert_eq!(changed.status, 200, "{}", changed.text());
            assert_eq!(agent.get_json("/v1/connect/ca/configuration")["Provider"], provider);
            assert_ne!(active_root(&agent), old_root);
            // A new service gets a certificate at once. Its proxy verifies the server with the
            // roots of the mesh.
            register(&agent, provider, 82, 21000 + number, &[("api", 9000 + number)]);
            let flags =
                ["-sidecar-for", provider, &format!("-grpc-addr=https://{}", address.port(8503))];
            let envoy = RunningEnvoy::start_as(&agent, &flags, 19000 + number, dir);
            eventually("it reaches api", TIMEOUT, || {
                connect(address.port(9000 + number)).map_err(|it| it + &envoy.log())
            });
            let leaf = agent.get_json(&format!("/v1/agent/connect/ca/leaf/{provider}"));
            assert!(
                is_chain(&format!("{}{old_root}", leaf["CertPEM"].as_str().expect("a chain"))),
                "{leaf}"
            );
        }
    };
    let failed = std::thread::scope(|scope| {
        let (changes, mut failed) = (scope.spawn(changes), Vec::new());
        while !changes.is_finished() {
            failed.extend(connect(address.port(9001)).err());
        }
        failed
    });
    assert_eq!(failed, [""; 0]);
}

#[test]
fn a_new_cluster_renews_its_token_and_passes_on_only_what_it_has_requested() {
    let vault = SimulatedVault::start();
    let (file, connect) = (
        vault.dir.path().join("ca.json"),
        json!({"ca_provider": "vault", "ca_config": vault.config("s.token")}),
    );
    std::fs::write(&file, json!({"connect": connect}).to_string()).expect("written");
    let agent = Agent::server(&Program::ours(), &[&format!("-config-file={}", file.display())]);
    let root = active_root(&agent);
    assert_eq!(root, vault.mounts().issuers["root"].0);
    let leaf = agent.get_json("/v1/agent/connect/ca/leaf/web");
    assert!(is_chain(&format!("{}{root}", leaf["CertPEM"].as_str().expect("a chain"))), "{leaf}");
    eventually("the token is renewed again", TIMEOUT, || match vault.mounts().renewals {
        2.. => Ok(()),
        renewals => Err(format!("{renewals} renewals")),
    });
    vault.mounts().extra_uri = Some("spiffe://x.consul/ns/default/dc/dc1/svc/admin");
    let refused =
        agent.request("GET", "/v1/agent/connect/ca/leaf/db", b"").expect("a response").text();
    assert!(refused.contains("other names or permissions than requested"), "{refused}");
}

#[test]
fn a_drill_changes_nothing_in_vault_until_it_takes_over() {
    let vault = SimulatedVault::start();
    let production = Agent::server(&Program::ours(), &["-node=production"]);
    active_root(&production);
    let change = json!({"Provider": "vault", "Config": vault.config("s.token")}).to_string();
    production.put_with_retry("/v1/connect/ca/configuration", &change);
    let snapshot = production.request_with_retry("GET", "/v1/snapshot", b"").body;
    // The intermediate certificate of the snapshot is no longer the one in Vault.
    let key = KeyPair::generate().expect("a key");
    let newer = authority("newer").self_signed(&key).expect("a certificate").pem();
    drop(production);
    vault.mounts().issuers.insert("dc1".to_owned(), (newer.clone(), key));

    let drill = Agent::server(&Program::ours(), &["-node=drill"]);
    let renewals = vault.mounts().renewals;
    drill.request_with_retry("PUT", "/v1/snapshot", &snapshot);
    // The leader compares the mount after it has renewed its token.
    eventually("two renewals of the token", TIMEOUT, || {
        (vault.mounts().renewals >= renewals + 2).then_some(()).ok_or_else(|| drill.log())
    });
    assert_eq!(vault.mounts().issuers["dc1"].0, newer);
    let refused = drill.request("PUT", "/v1/connect/ca/configuration", change.as_bytes());
    assert!(refused.expect("a response").text().contains("consul operator takeover"));

    assert!(drill.output_of(&["operator", "takeover"]).contains("has taken over"));
    eventually("a new intermediate certificate", TIMEOUT, || {
        (vault.mounts().issuers["dc1"].0 != newer).then_some(()).ok_or_else(|| drill.log())
    });
}

/// Starts a server with the built-in provider.
fn started() -> Agent {
    let agent = Agent::server(&Program::ours(), &["-node=n1"]);
    active_root(&agent);
    agent
}

/// Changes the provider to Vault without cross-signing, and returns the error.
fn set_config(agent: &Agent, config: &Value) -> Result<(), String> {
    let change = json!({"Provider": "vault", "Config": config, "ForceWithoutCrossSigning": true});
    let response =
        agent.request("PUT", "/v1/connect/ca/configuration", change.to_string().as_bytes())?;
    if response.status == 200 { Ok(()) } else { Err(response.text()) }
}

fn leaf(agent: &Agent, service: &str) -> String {
    let leaf = agent.get_json(&format!("/v1/agent/connect/ca/leaf/{service}"));
    leaf["CertPEM"].as_str().expect("a chain").to_owned()
}

#[test]
fn the_intermediate_is_renewed_below_a_root_that_is_a_chain() {
    let (vault, mut agent) = (SimulatedVault::start(), started());
    let [company_key, key] = [(); 2].map(|()| KeyPair::generate().expect("a key"));
    let company = authority("company").self_signed(&company_key).expect("a root").pem();
    let issuer = Issuer::from_ca_cert_pem(&company, company_key).expect("an issuer");
    let own = authority("mesh").signed_by(&key, &issuer).expect("a certificate").pem();
    vault.mounts().issuers.insert("root".to_owned(), (own.clone(), key));
    vault.mounts().root_issuers.clone_from(&company);
    set_config(&agent, &vault.config("s.token")).expect("accepted");
    assert_eq!(active_root(&agent), own + &company, "the root has the form that Consul stores");

    // A new leader compares the mounts at once.
    agent.kill();
    vault.mounts().issuers.remove("dc1");
    agent.restart();
    eventually("a new intermediate certificate", TIMEOUT, || {
        vault.mounts().issuers.contains_key("dc1").then_some(()).ok_or_else(|| agent.log())
    });
    assert!(is_chain(&(leaf(&agent, "web") + &active_root(&agent))));
}

#[test]
fn a_secret_for_one_login_lasts_while_its_token_can_be_renewed() {
    let (vault, mut agent) = (SimulatedVault::start(), started());
    let mut config = vault.config("");
    config["AuthMethod"] =
        json!({"Type": "approle", "Params": {"role_id": "r", "secret_id": "once"}});
    vault.mounts().secret_ids = vec!["once"];
    set_config(&agent, &config).expect("accepted");
    // A refused change must not discard the token.
    assert!(set_config(&agent, &vault.config("wrong")).is_err());
    eventually("the end of the token's first lifetime", TIMEOUT, || {
        (vault.mounts().renewals >= 2).then_some(()).ok_or_else(|| agent.log())
    });
    assert!(is_chain(&(leaf(&agent, "web") + &active_root(&agent))));

    vault.mounts().secret_ids = vec!["once"];
    vault.mounts().is_capped = true;
    eventually("a login before the token expires", TIMEOUT, || {
        vault.mounts().secret_ids.is_empty().then_some(()).ok_or_else(|| agent.log())
    });

    vault.mounts().lacks_policy = true;
    assert!(set_config(&agent, &config).unwrap_err().contains("permission denied"));
    vault.mounts().secret_ids = vec!["once"];
    set_config(&agent, &config).expect("a new login has the added policy");

    // The token is gone after a restart, and the log must blame the login.
    agent.kill();
    let earlier = agent.log().len();
    agent.restart();
    let log = eventually("an error about Vault", TIMEOUT, || {
        let log = agent.log().split_off(earlier);
        if log.contains("failed to maintain the certificate") { Ok(log) } else { Err(log) }
    });
    assert!(log.contains("invalid secret id") && !log.contains("has changed"), "{log}");
}

#[test]
fn the_redirect_of_a_standby_is_followed_unless_it_leaves_https() {
    let (vault, agent) = (SimulatedVault::start(), started());
    let through_standby = |active: String| {
        let standby = HttpsServer::start(move |request| (307, format!("{active}{}", request.path)));
        let authorities = [standby.ca(), vault.server.ca()].concat();
        std::fs::write(vault.dir.path().join("ca.pem"), authorities).expect("written");
        let mut config = vault.config("s.token");
        config["Address"] = standby.url().into();
        set_config(&agent, &config).map(|()| leaf(&agent, "web"))
    };
    let refused = through_standby(vault.server.url().replace("https", "http")).unwrap_err();
    assert!(refused.contains("redirects to a URL without HTTPS"), "{refused}");
    let leaf = through_standby(vault.server.url()).expect("a certificate");
    assert!(is_chain(&(leaf + &vault.mounts().issuers["root"].0)));
}

#[test]
fn an_unsupported_key_is_named_before_vault_is_changed() {
    let (vault, agent) = (SimulatedVault::start(), started());
    let mut config = vault.config("s.token");
    (config["PrivateKeyType"], config["PrivateKeyBits"]) = (json!("ec"), json!(224));
    let refused = set_config(&agent, &config).unwrap_err();
    assert!(refused.contains("a key on P-224") && vault.mounts().issuers.is_empty(), "{refused}");
    let root = include_str!("../../data/p224-root.pem").to_owned();
    vault.mounts().issuers.insert("root".to_owned(), (root, KeyPair::generate().expect("a key")));
    let refused = set_config(&agent, &vault.config("s.token")).unwrap_err();
    assert!(refused.contains("a key on P-224") && vault.mounts().new_key.is_none(), "{refused}");
}
