//! Tests of the service mesh's certificates: OpenSSL and rustls must accept them after rotations,
//! restarts and changes of the leader. Also compares the mesh commands with the commands of Consul.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, RootCertStore, ServerConfig,
    ServerConnection, SignatureScheme, StreamOwned,
};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use serde_json::{Value, json};
use tests::proxies::{RunningProxy, echo_at, register};
use tests::{Agent, Program, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
const MESH: &str = "-hcl=connect { enabled = true }";

fn text<'v>(value: &'v Value, name: &str) -> &'v str {
    value[name].as_str().unwrap_or_else(|| panic!("no {name} in {value}"))
}

/// Waits for the active root certificate.
fn root(agent: &Agent) -> Value {
    let mut found = Value::Null;
    eventually("a root", TIMEOUT, || {
        let roots = get_when_ready(agent, "/v1/connect/ca/roots");
        let all = roots["Roots"].as_array().cloned().unwrap_or_default();
        found =
            all.into_iter().find(|root| root["Active"] == true).ok_or_else(|| roots.to_string())?;
        Ok(())
    });
    found
}

/// Waits for the certificate of a service.
fn leaf(agent: &Agent, service: &str) -> Value {
    get_when_ready(agent, &format!("/v1/agent/connect/ca/leaf/{service}"))
}

/// Waits until a `GET` request succeeds, which requires an initialized certificate authority.
fn get_when_ready(agent: &Agent, path: &str) -> Value {
    eventually(path, TIMEOUT, || match agent.request("GET", path, b"")? {
        response if response.status == 200 => Ok(response.json()),
        response => Err(response.text()),
    })
}

/// Verifies a certificate and its chain with OpenSSL, which trusts only this root.
fn openssl_takes(leaf: &Value, root: &Value) -> Result<(), String> {
    let dir = tempfile::tempdir().expect("a folder");
    let location = |name: &str, content: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, content).expect("written");
        path
    };
    let (root, chain) = (
        location("root.pem", text(root, "RootCert")),
        location("chain.pem", text(leaf, "CertPEM")),
    );
    let verify = |root: &Path, chain: &Path| {
        let mut command = Command::new("openssl");
        command
            .args(["verify", "-x509_strict", "-purpose", "sslserver", "-CAfile"])
            .arg(root)
            .arg("-untrusted");
        command.arg(chain).arg(chain).stdin(Stdio::null()).output().expect("openssl is installed")
    };
    let output = verify(&root, &chain);
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

/// Certificate verifier that trusts the roots of the mesh and ignores the DNS name, like proxies,
/// which check the SPIFFE URI themselves.
#[derive(Debug)]
struct Mesh {
    roots: RootCertStore,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for Mesh {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let leaf = ParsedCertificate::try_from(leaf)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&leaf, &self.roots, chain, now, algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(
            message,
            certificate,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(
            message,
            certificate,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

fn identity(leaf: &Value) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
    let chain =
        CertificateDer::pem_slice_iter(text(leaf, "CertPEM").as_bytes()).collect::<Result<_, _>>();
    let key = PrivateKeyDer::from_pem_slice(text(leaf, "PrivateKeyPEM").as_bytes());
    (chain.expect("certificates"), key.expect("a key"))
}

/// Returns the client side of a TLS connection, which trusts this root.
fn connection(client: &Value, root: &Value) -> Result<ClientConnection, rustls::Error> {
    let provider = client::tls::provider();
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_slice(text(root, "RootCert").as_bytes()).expect("a root"))?;
    let (chain, key) = identity(client);
    let config = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Mesh { roots, provider }))
        .with_client_auth_cert(chain, key)?;
    ClientConnection::new(Arc::new(config), "web".try_into().expect("a name"))
}

/// Performs a TLS handshake between two services that trust one root. Returns an error if either
/// side refuses the other.
fn handshake(server: &Value, client: &Value, root: &Value) -> Result<(), rustls::Error> {
    let provider = client::tls::provider();
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_slice(text(root, "RootCert").as_bytes()).expect("a root"))?;
    let clients =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots.clone()), provider.clone());
    let (chain, key) = identity(server);
    let server = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(clients.build().expect("a root is there"))
        .with_single_cert(chain, key)?;
    let mut server = ServerConnection::new(Arc::new(server))?;
    let mut client = connection(client, root)?;
    while client.is_handshaking() || server.is_handshaking() {
        let (mut to_server, mut to_client) = (Vec::new(), Vec::new());
        client.write_tls(&mut to_server).expect("memory");
        server.read_tls(&mut to_server.as_slice()).expect("memory");
        server.process_new_packets()?;
        server.write_tls(&mut to_client).expect("memory");
        client.read_tls(&mut to_client.as_slice()).expect("memory");
        client.process_new_packets()?;
    }
    Ok(())
}

#[test]
#[ignore = "needs openssl"]
fn others_take_the_certificates_through_a_rotation_and_a_restart() {
    let mut agent = Agent::server(&Program::ours(), &["-node=n1", MESH]);
    let first = root(&agent);
    let (web, db) = (leaf(&agent, "web"), leaf(&agent, "db"));
    openssl_takes(&web, &first).expect("OpenSSL takes a certificate");
    handshake(&web, &db, &first).expect("two services talk");

    // A blocking query for a leaf certificate must return soon after the root has changed.
    let key = rcgen::KeyPair::generate().expect("a key").serialize_pem();
    let body = json!({"Provider": "consul", "Config": {"LeafCertTTL": "72h", "PrivateKey": key}})
        .to_string();
    agent.put("/v1/connect/ca/configuration", &body);
    let second = root(&agent);
    assert_ne!(text(&second, "ID"), text(&first, "ID"));
    let index = web["ModifyIndex"].as_u64().expect("an index");
    let renewed = agent.get_json(&format!("/v1/agent/connect/ca/leaf/web?index={index}&wait=60s"));
    assert_ne!(text(&renewed, "SerialNumber"), text(&web, "SerialNumber"));
    for known in [&first, &second] {
        openssl_takes(&renewed, known)
            .expect("OpenSSL takes the new certificate under the old and the new root");
        handshake(&renewed, &leaf(&agent, "late"), known)
            .expect("two services talk under either root");
    }
    openssl_takes(&web, &second).expect_err("the new root knows nothing of old certificates");

    agent.terminate();
    agent.restart();
    assert_eq!(text(&root(&agent), "ID"), text(&second, "ID"), "a restart keeps the root");
    openssl_takes(&leaf(&agent, "web"), &second).expect("the servers sign on");
}

#[test]
#[ignore = "needs openssl"]
fn a_new_leader_signs_with_the_same_root() {
    let program = Program::ours();
    let first = Agent::start(&program, &["-server", "-node=n1", "-bootstrap-expect=3", MESH]);
    let join = format!("-retry-join={}", first.address());
    let start =
        |node: &str| Agent::start(&program, &["-server", node, "-bootstrap-expect=3", MESH, &join]);
    let mut servers = vec![start("-node=n2"), start("-node=n3")];
    servers.push(first);
    let before = servers.iter().map(root).next().expect("a server");
    let leader = servers[0].wait_for_leader();
    let leads = |agent: &Agent| leader.starts_with(&format!("{}:", agent.address()));
    let location = servers.iter().position(leads).expect("one of them leads");
    servers.swap_remove(location).kill();
    for agent in &servers {
        openssl_takes(&leaf(agent, "web"), &before).expect("signed by the root of before");
        assert_eq!(text(&root(agent), "ID"), text(&before, "ID"));
    }
}

/// Command lines that each program runs with its own server. FOLDER is a directory with files.
const LINES: &str = "
    connect ca set-config
    connect ca set-config -config-file FOLDER/nonexistent
    connect ca set-config -config-file FOLDER/broken.json
    connect ca set-config -config-file FOLDER/bogus.json
    connect ca set-config -config-file FOLDER/ca.json
    connect ca get-config
    intention create web db
    intention create -deny web db
    intention create -replace -deny web db
    intention create -replace -deny new db
    intention create -allow -deny a b
    intention create a
    intention create -meta x=y -meta z=1 m n
    intention create -file FOLDER/intention.json
    intention create -file FOLDER/nonexistent
    intention create -file FOLDER/broken.json
    intention check web db
    intention check m n
    intention check a
    intention get m n
    intention get nope none
    intention get
    intention get notid
    intention match db
    intention match -source web
    intention match -source -destination web
    intention match
    intention match nothing
    intention delete m n
    intention delete
    intention delete 12345678-1234-1234-1234-123456789012
    connect expose
    connect expose -service=web
    connect expose -service=web -ingress-gateway=in
    connect expose -service=web -ingress-gateway=in -port=8080
    connect expose -service=web -ingress-gateway=in -port=8080
    connect expose -service=api -ingress-gateway=in -port=8080
    connect expose -service=api -ingress-gateway=in -port=8080 -protocol=http
    connect expose -service=api -ingress-gateway=in -port=8081 -protocol=http -host=a.b
    connect expose -service=api -ingress-gateway=in -port=8082 -protocol=zz
    config read -kind ingress-gateway -name in
    config write FOLDER/http.hcl
    connect expose -service=api -ingress-gateway=in -port=8081 -protocol=http -host=a.b
    connect expose -service=api -ingress-gateway=in -port=8081 -protocol=http -host=c.d -host=e.f
    config read -kind ingress-gateway -name in
    intention check in api
    config delete -kind ingress-gateway -name in
    config delete -kind service-defaults -name api
    config write FOLDER/entry.hcl
    config write FOLDER/entry.json
    config write
    config write FOLDER/nonexistent
    config write FOLDER/kind.hcl
    config write -cas -modify-index=1 FOLDER/entry.hcl
    config write -cas FOLDER/entry.hcl
    config read -kind service-defaults -name web
    config read -kind service-defaults
    config read -name web
    config read -kind service-defaults -name nn
    config read -kind zz -name nn
    config list -kind service-defaults
    config list
    config list -kind zz
    config list -kind service-router
    config delete -kind service-defaults -name web
    config delete -kind service-defaults -name web
    config delete -kind service-defaults
    config delete -name a
    config delete -kind zz -name b
";

/// Deliberate differences: the command, the words of Consul, and ours.
const OWN_WORDS: &[(&str, &str, &str)] = &[
    (
        "connect ca set-config",
        "unexpected end of JSON input",
        "EOF while parsing an object at line 1 column 1",
    ),
    (
        "intention create",
        "unexpected EOF",
        "FOLDER/broken.json: EOF while parsing an object at line 1 column 1",
    ),
    ("intention delete", "Error reading", "Error deleting"),
];

const FILES: &[(&str, &str)] = &[
    ("broken.json", "{"),
    ("bogus.json", r#"{"Provider": "bogus"}"#),
    ("ca.json", r#"{"Provider": "consul", "Config": {"LeafCertTTL": "2h", "Other": {"a": [1]}}}"#),
    ("intention.json", r#"{"SourceName": "f1", "DestinationName": "f2", "Action": "allow"}"#),
    (
        "entry.hcl",
        "Kind = \"service-defaults\"\nName = \"web\"\nProtocol = \"http\"\nMeshGateway { Mode = \"local\" }\n",
    ),
    ("entry.json", r#"{"Kind": "service-defaults", "Name": "db", "protocol": "tcp"}"#),
    ("http.hcl", "Kind = \"service-defaults\"\nName = \"api\"\nProtocol = \"http\"\n"),
    ("kind.hcl", "Kind = \"zz\"\nName = \"x\"\n"),
];

/// Returns the output of a command without the parts that differ between runs.
fn printed(program: &Program, agent: &Agent, words: &[&str]) -> String {
    let output = Command::new(program.path())
        .args(words)
        .env("CONSUL_HTTP_ADDR", agent.address().port(8500).to_string())
        .stdin(Stdio::null())
        .output()
        .expect("the program runs");
    let both =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let hidden = |line: &str| match line {
        line if line.starts_with("Created At:") => "Created At:".to_owned(),
        line if line.contains("Index\":") => {
            line.trim_end_matches(|c: char| c.is_ascii_digit() || c == ',').to_owned()
        }
        // ID of an intention, alone or within text.
        line => line
            .split_inclusive([' ', ','])
            .map(|word| if word.matches('-').count() == 4 { "ID" } else { word })
            .collect(),
    };
    // Consul has this field since 1.10.
    let is_newer = |line: &str| line.trim() == r#""TransparentProxy": {},"#;
    let lines: Vec<String> = both
        .iter()
        .flat_map(|text| text.lines())
        .filter(|line| !is_newer(line))
        .map(hidden)
        .collect();
    format!("{:?} {lines:#?}", output.status.code())
}

#[test]
#[ignore = "needs Consul in CONCORD_ORACLE"]
fn mesh_commands_have_the_same_output_as_consul() {
    let oracle = Program::required_oracle();
    let ours = Program::ours();
    let dir = tempfile::tempdir().expect("a folder");
    for (name, content) in FILES {
        std::fs::write(dir.path().join(name), content).expect("written");
    }
    let servers = [&oracle, &ours].map(|program| Agent::server(program, &["-node=n1", MESH]));
    servers.iter().for_each(|agent| drop(root(agent)));
    let mut different = String::new();
    for line in LINES.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let line = line.replace("FOLDER", &dir.path().display().to_string());
        let words: Vec<&str> = line.split_whitespace().collect();
        let mut theirs = printed(&oracle, &servers[0], &words);
        let own = printed(&ours, &servers[1], &words);
        for (command, their_words, our_words) in OWN_WORDS {
            if line.starts_with(command) {
                let our_words = our_words.replace("FOLDER", &dir.path().display().to_string());
                theirs = theirs.replace(their_words, &our_words);
            }
        }
        if own != theirs {
            different.push_str(&format!("{line}\n  Consul: {theirs}\n  ours:   {own}\n"));
        }
    }
    assert!(different.is_empty(), "these commands say something else:\n{different}");
}

/// Consul 1.16.4 accepts the second deletion. Consul 1.8.7 refuses it, so [`LINES`] omits it.
#[test]
fn deleting_an_intention_again_succeeds_with_a_warning() {
    let program = Program::ours();
    let agent = Agent::server(&program, &["-node=n1", MESH]);
    root(&agent);
    let run = |verb| printed(&program, &agent, &["intention", verb, "web", "db"]);
    run("create");
    let (first, second) = (run("delete"), run("delete"));
    assert!(first.starts_with("Some(0)") && !first.contains("warning"), "{first}");
    assert!(second.starts_with("Some(0)") && second.contains("found no intention"), "{second}");
}

#[test]
fn a_proxy_refuses_certificates_of_another_mesh() {
    let [here, there] = [0, 1].map(|_| Agent::server(&Program::ours(), &["-node=n1"]));
    echo_at(here.address().port(5000));
    register(&here, "db", 5000, 21000, &[]);
    let _proxy =
        RunningProxy::start(&Program::ours(), &here, &["-sidecar-for=db", "-log-level=err"]);
    let root = root(&here);
    let call = |client: &Value| -> std::io::Result<()> {
        let stream = TcpStream::connect(here.address().port(21000))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut stream = StreamOwned::new(connection(client, &root).expect("a client"), stream);
        stream.write_all(b"hello")?;
        stream.read_exact(&mut [0; 5])
    };
    let own = leaf(&here, "web");
    eventually("a caller of this mesh is served", TIMEOUT, || {
        call(&own).map_err(|error| error.to_string())
    });
    call(&leaf(&there, "web")).expect_err("a caller of another mesh is refused");
}

tests::with_and_without_consul!(without_an_intention_the_default_policy_decides);

/// Checks that the permissions of the one who asks do not decide about others.
fn without_an_intention_the_default_policy_decides(consul: Option<&Program>) {
    let management = "5d9c3d3e-0e0f-4a6c-9d6a-6a1f2b3c4d5e";
    let acl = format!(
        "-hcl=acl {{ enabled = true default_policy = \"deny\" tokens {{ master = {management:?} }} }}"
    );
    for program in std::iter::once(Program::ours()).chain(consul.cloned()) {
        let agent = Agent::server(&program, &[MESH, &acl, "-hcl=primary_datacenter = \"dc1\""]);
        let send_request = |method: &str, path: &str, token: &str, body: &Value| {
            let (headers, body) = ([("X-Consul-Token", token)], body.to_string());
            tests::http::request(
                agent.address().port(8500),
                method,
                path,
                &headers,
                body.as_bytes(),
            )
        };
        let policy =
            json!({"Name": "all-services", "Rules": "service_prefix \"\" { policy = \"write\" }"});
        eventually("the policy", TIMEOUT, || {
            match send_request("PUT", "/v1/acl/policy", management, &policy)? {
                response if response.status == 200 => Ok(()),
                response => Err(response.text()),
            }
        });
        let token = json!({"Policies": [{"Name": "all-services"}]});
        let token =
            send_request("PUT", "/v1/acl/token", management, &token).expect("an answer").json();
        for token in [management, text(&token, "SecretID")] {
            let path = "/v1/connect/intentions/check?source=web&destination=db";
            let response = send_request("GET", path, token, &Value::Null).expect("an answer");
            assert_eq!(response.json(), json!({"Allowed": false}), "{program:?}");
        }
    }
}
