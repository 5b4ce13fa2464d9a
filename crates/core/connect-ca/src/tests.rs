//! Unit tests of the certificate authority: roots, rotation, signing requests and rejected input.

use std::time::{Duration, SystemTime};

use model::MeshCa;
use serde_json::{Value, json};
use state::{Command, PutMeshCa, Store};

use super::*;

const DAY: Duration = Duration::from_hours(24);

fn apply(store: &mut Store, index: u64, command: &Command) -> MeshCa {
    store.apply(index, &command.encode());
    store.publish();
    store.reader().view().mesh_ca().map(|ca| MeshCa::clone(ca)).expect("an authority")
}

fn begin() -> (Store, MeshCa) {
    let mut store = Store::new();
    let given = json!({"cluster_id": "11111111-2222-3333-4444-555555555555"});
    let command = initialize(&store.reader().view(), &given, String::new(), SystemTime::now())
        .expect("good settings");
    let ca = apply(&mut store, 1, &command.expect("there was no authority"));
    (store, ca)
}

fn changed(store: &mut Store, index: u64, config: Value) -> MeshCa {
    let wanted = CaChange { provider: PROVIDER.to_owned(), config, ..CaChange::default() };
    let command =
        change(&store.reader().view(), &wanted, SystemTime::now()).expect("a good change");
    apply(store, index, &command)
}

fn service(ca: &MeshCa, name: &str) -> Identity {
    Identity::Service {
        trust_domain: ca.trust_domain(),
        datacenter: "dc1".to_owned(),
        name: name.to_owned(),
    }
}

fn sign(ca: &MeshCa, identity: &Identity, names: &[&str]) -> Result<IssuedCertificate, CaError> {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let (_, request) = new_request(identity, &names, &[[127, 0, 0, 1].into()])?;
    let hosts = json!({"Listeners": [{"Services": [{"Hosts": ["Shop.example.com:8443", "*.dc2.consul", "a:/svc/db"]}]}]});
    let entry = model::ConfigEntry::from_fields(model::EntryKind::IngressGateway, "edge", &hosts)
        .expect("an entry");
    let gateway = (*identity == service(ca, "edge")).then_some(&entry);
    let signing =
        Signing { datacenter: "dc1", gateway, serial: 7, index: 9, now: SystemTime::now() };
    SigningRequest::read(&request)?.addressed_to(ca).sign(ca, &signing)
}

/// Returns whether the certificates form a chain from the first to the last.
fn is_chain(pems: &[&str]) -> bool {
    let blocks: Vec<_> = pems
        .iter()
        .flat_map(|pem| x509_parser::pem::Pem::iter_from_buffer(pem.as_bytes()))
        .map(|block| block.expect("PEM"))
        .collect();
    let chain: Vec<_> =
        blocks.iter().map(|block| block.parse_x509().expect("a certificate")).collect();
    chain.windows(2).all(|pair| {
        let (signed, key) = (&pair[0], pair[1].public_key());
        let message = signed.tbs_certificate.as_ref();
        signed.issuer().as_raw() == pair[1].subject().as_raw()
            && keys::verify(key, &signed.signature_algorithm, &signed.signature_value, message)
                .is_ok()
    })
}

#[test]
fn a_root_signs_services_and_agents() {
    let (store, ca) = begin();
    assert!(
        initialize(&store.reader().view(), &json!({}), String::new(), SystemTime::now())
            .expect("settings")
            .is_none()
    );
    let root = ca.active_root().expect("a root");
    assert_eq!(
        (root.private_key_type.as_str(), root.private_key_bits, root.serial_number),
        ("ec", 256, 1)
    );
    let leaf = sign(&ca, &service(&ca, "web api"), &[]).expect("signed");
    assert_eq!(
        leaf.service_uri,
        "spiffe://11111111-2222-3333-4444-555555555555.consul/ns/default/dc/dc1/svc/web%20api"
    );
    assert!(is_chain(&[&leaf.cert_pem, &root.root_cert]));
    let agent = Identity::Agent {
        trust_domain: "unknown".into(),
        datacenter: "dc1".into(),
        name: "n1".into(),
    };
    let agent = sign(&ca, &agent, &["localhost"]).expect("signed");
    assert!(agent.agent_uri.starts_with(&format!("spiffe://{}/", ca.trust_domain())));
    assert!(is_chain(&[&agent.cert_pem, &root.root_cert]));
    assert_eq!((agent.agent.as_str(), agent.service.as_str(), agent.modify_index), ("n1", "", 9));
}

#[test]
fn requests_for_other_domains_and_datacenters_are_rejected() {
    let (_, ca) = begin();
    let text = |identity: &Identity, names: &[&str]| {
        sign(&ca, identity, names).map(|_| ()).unwrap_err().to_string()
    };
    let elsewhere = Identity::Service {
        trust_domain: "22222222-2222-3333-4444-555555555555.consul".into(),
        datacenter: "dc1".into(),
        name: "web".into(),
    };
    assert!(text(&elsewhere, &[]).contains("different trust domain"));
    let far = Identity::Service {
        trust_domain: ca.trust_domain(),
        datacenter: "dc2".into(),
        name: "web".into(),
    };
    assert!(text(&far, &[]).contains("different datacenter"));
    let agent = Identity::Agent {
        trust_domain: ca.trust_domain(),
        datacenter: "dc1".into(),
        name: "n1".into(),
    };
    assert!(text(&agent, &["Server.dc1.consul"]).contains("name of a server"));
    assert!(
        text(&agent, &["*.dc1.consul"]).contains("name of a server"),
        "which a wildcard stands for as well"
    );
    let gateway = service(&ca, "edge");
    assert!(sign(&ca, &gateway, &["*.ingress.dc1.consul", "shop.example.com"]).is_ok());
    for name in ["server.dc1.consul", "*.DC1.consul", "*.*.consul", "s*.dc1.consul"] {
        assert!(text(&gateway, &[name]).contains("name of a server"), "{name}");
    }
    let (_, request) = new_request(&service(&ca, "web"), &[], &[]).expect("a request");
    let forged = request.replacen('M', "N", 1);
    assert!(SigningRequest::read(&forged).is_err());
    assert!(SigningRequest::read("").is_err());
    assert!(SigningRequest::read(&"x".repeat(20_000)).is_err());
    assert!(SigningRequest::read(&ca.active_root().expect("a root").root_cert).is_err());
}

#[test]
fn only_authorized_names_are_signed() {
    let (_, ca) = begin();
    let agent = Identity::Agent {
        trust_domain: ca.trust_domain(),
        datacenter: "dc1".into(),
        name: "n1".into(),
    };
    let (web, edge, admin) =
        (service(&ca, "web"), service(&ca, "edge"), service(&ca, "admin").uri());
    let peering = format!("*.dc2.peering.{}", ca.trust_domain());
    for (identity, name) in [
        (&web, "shop.example.com"),
        (&web, "*.ingress.consul"),
        (&web, admin.as_str()),
        (&agent, admin.as_str()),
        (&edge, "bank.example.com"),
        (&edge, "*.dc2.consul"),
        (&edge, "a:/svc/db"),
        (&edge, peering.as_str()),
    ] {
        assert!(sign(&ca, identity, &[name]).is_err(), "{name} for {identity:?}");
    }
    assert_eq!(
        service(&ca, "\u{212a}É").uri(),
        service(&ca, "ké").uri(),
        "the catalog takes them for one name"
    );
}

#[test]
fn a_rotation_is_cross_signed_and_old_roots_are_removed() {
    let (mut store, first) = begin();
    let before = first.active_root().expect("a root").clone();
    // Changing only other settings keeps the root.
    let same = changed(&mut store, 2, json!({"LeafCertTTL": "1h"}));
    assert_eq!(same.active_root().map(|root| &root.id), Some(&before.id));
    let key = keys::generate(KeyKind::P384).expect("a key");
    let config = json!({"LeafCertTTL": "1h", "PrivateKey": key.serialize_pem()});
    let ca = changed(&mut store, 3, config.clone());
    let root = ca.active_root().expect("a root").clone();
    assert_eq!((root.private_key_bits, ca.roots.len()), (384, 2));
    let crossed = root
        .intermediate_certs
        .as_ref()
        .and_then(|certificates| certificates.first())
        .expect("crossed");
    assert!(is_chain(&[crossed, &before.root_cert]));
    let leaf = sign(&ca, &service(&ca, "web"), &[]).expect("signed");
    assert!(
        is_chain(&[&leaf.cert_pem, &before.root_cert]),
        "the leaf brings the way to the root before"
    );
    let leaf_alone =
        leaf.cert_pem.split_inclusive("-----END CERTIFICATE-----\n").next().expect("a certificate");
    assert!(is_chain(&[leaf_alone, &root.root_cert]));
    assert_eq!(changed(&mut store, 4, config).roots.len(), 2, "the same key is the same root");
    let view = store.reader().view();
    assert!(prune(&view, SystemTime::now() + Duration::from_mins(110)).is_none());
    let command = prune(&view, SystemTime::now() + Duration::from_mins(121)).expect("an old root");
    assert_eq!(apply(&mut store, 5, &command).roots, vec![root]);
    assert!(prune(&store.reader().view(), SystemTime::now() + DAY).is_none());
}

#[test]
fn a_change_from_an_old_view_is_not_applied() {
    let (mut store, ca) = begin();
    let stale = Command::PutMeshCa(PutMeshCa {
        ca: MeshCa::default(),
        expected_index: ca.modify_index + 1,
    });
    assert_eq!(apply(&mut store, 2, &stale), ca);
}

#[test]
fn wrong_settings_are_refused() {
    let (store, _) = begin();
    let refused = |provider: &str, config: Value| {
        let wanted = CaChange { provider: provider.to_owned(), config, ..CaChange::default() };
        change(&store.reader().view(), &wanted, SystemTime::now()).unwrap_err().to_string()
    };
    for (config, text) in [
        (json!({"LeafCertTTL": "1m"}), "leaf cert TTL must be greater or equal than 1h0m0s"),
        (json!({"LeafCertTTL": "8761h"}), "leaf cert TTL must be less than 8760h0m0s"),
        (json!({"leafcertttl": "zz"}), "leafcertttl: time: invalid duration \"zz\""),
        (json!({"CSRMaxPerSecond": "x"}), "CSRMaxPerSecond: expected a number"),
        (json!({"RootCert": "x"}), "must provide a private key when providing a root cert"),
        (json!({"PrivateKeyBits": 1024}), "EC key length must be one of (224, 256, 384, 521) bits"),
        (json!({"PrivateKeyType": "zz"}), "private key type must be either 'ec' or 'rsa'"),
        (
            json!({"IntermediateCertTTL": "1h"}),
            "Intermediate Cert TTL must be greater or equal than 3h",
        ),
        (json!({"PrivateKey": "zz"}), "no PEM-encoded data found"),
        (json!({"PrivateKey": {}}), "PrivateKey: expected a string, found an object"),
    ] {
        let message = refused(PROVIDER, config);
        assert!(message.contains(text), "{message}");
    }
    assert_eq!(
        refused("bogus", json!({})),
        "could not initialize provider: unknown CA provider \"bogus\""
    );
    let key = keys::generate(KeyKind::P256).expect("a key").serialize_pem();
    let other = store
        .reader()
        .view()
        .mesh_ca()
        .and_then(|ca| ca.active_root().cloned())
        .expect("a root")
        .root_cert;
    let message = refused(PROVIDER, json!({"PrivateKey": key, "RootCert": other}));
    assert!(message.contains("of another key"), "{message}");
    assert!(
        !refused(
            PROVIDER,
            json!({"PrivateKey": "-----BEGIN EC PRIVATE KEY-----\nMHcC\n-----END EC PRIVATE KEY-----\n"})
        )
        .contains("MHcC")
    );
}

#[test]
fn keys_are_written_and_read_as_sec1() {
    let key = keys::generate(KeyKind::P256).expect("a key");
    let text = keys::to_pem(&key);
    assert!(text.starts_with("-----BEGIN EC PRIVATE KEY-----\n"), "{text}");
    // Servers store what they read, and other programs trust its label.
    assert_eq!(keys::read(&text).expect("readable").serialize_pem(), key.serialize_pem());
    // Version, private part, curve and public part, as OpenSSL writes them.
    assert_eq!(pem::parse(&text).expect("PEM").contents().len(), 121);
    let large = keys::generate(KeyKind::P384).expect("a key");
    assert_eq!(
        keys::read(&keys::to_pem(&large)).expect("readable").public_key_raw(),
        large.public_key_raw()
    );
}

#[test]
fn a_request_with_several_identities_is_refused() {
    use rcgen::{CertificateParams, KeyPair, SanType};
    let (_, ca) = begin();
    let request = |services: &[&str]| {
        let uri = |name: &&str| SanType::URI(service(&ca, name).uri().try_into().expect("ASCII"));
        let mut params = CertificateParams::default();
        params.subject_alt_names = services.iter().map(uri).collect();
        let key = KeyPair::generate().expect("a key");
        params.serialize_request(&key).and_then(|request| request.pem()).expect("a request")
    };
    assert!(SigningRequest::read(&request(&["web"])).is_ok());
    for (services, count) in [(&["web", "db"][..], 2), (&[], 0)] {
        let error = SigningRequest::read(&request(services))
            .map(|_| ())
            .expect_err("one is allowed")
            .to_string();
        assert!(error.contains(&format!("invalid number of URIs: {count}")), "{error}");
    }
}

/// Has the authority of a secondary datacenter signed by the primary one.
fn join(primary: &MeshCa, store: &mut Store, index: u64) -> MeshCa {
    let roots = PrimaryRoots { trust_domain: primary.trust_domain(), roots: primary.roots.clone() };
    let now = SystemTime::now();
    assert!(!is_current(&store.reader().view(), &roots, now));
    let (key, request) = new_intermediate(&roots, &Value::Null).expect("a request");
    let certificate = sign_intermediate(primary, &request, 5, now).expect("signed");
    let command =
        adopt(&store.reader().view(), &roots, key, certificate, &json!({"LeafCertTTL": "1h"}), now);
    let ca = apply(store, index, &command);
    assert!(is_current(&store.reader().view(), &roots, now));
    assert!(
        !is_current(&store.reader().view(), &roots, now + DAY * 200),
        "it must be renewed in time"
    );
    ca
}

#[test]
fn services_of_a_secondary_datacenter_have_certificates_of_the_primary_root() {
    let (mut store, first) = begin();
    let mut secondary = Store::new();
    let ca = join(&first, &mut secondary, 1);
    assert_eq!((ca.trust_domain(), &ca.roots), (first.trust_domain(), &first.roots));
    let leaf = sign(&ca, &service(&ca, "web"), &[]).expect("signed");
    assert!(is_chain(&[&leaf.cert_pem, &first.active_root().expect("a root").root_cert]));
    assert_eq!(
        leaf.cert_pem.matches("BEGIN CERTIFICATE").count(),
        2,
        "with the intermediate certificate"
    );

    let key = keys::generate(KeyKind::P256).expect("a key").serialize_pem();
    let rotated = changed(&mut store, 2, json!({"PrivateKey": key}));
    let ca = join(&rotated, &mut secondary, 2);
    let leaf = sign(&ca, &service(&ca, "web"), &[]).expect("signed");
    assert!(
        is_chain(&[&leaf.cert_pem, &first.active_root().expect("a root").root_cert]),
        "for those that lag behind"
    );

    let view = secondary.reader().view();
    let wanted = CaChange {
        provider: PROVIDER.to_owned(),
        config: json!({"PrivateKey": key}),
        ..CaChange::default()
    };
    assert!(
        change(&view, &wanted, SystemTime::now())
            .unwrap_err()
            .to_string()
            .contains("primary datacenter")
    );
    let (_, request) = new_intermediate(
        &PrimaryRoots { trust_domain: ca.trust_domain(), roots: ca.roots.clone() },
        &Value::Null,
    )
    .expect("a request");
    assert!(
        sign_intermediate(&ca, &request, 1, SystemTime::now()).is_err(),
        "only the primary one signs"
    );
    assert!(
        sign_intermediate(
            &rotated,
            &new_request(&service(&ca, "web"), &[], &[]).expect("a request").1,
            1,
            SystemTime::now()
        )
        .is_err()
    );
}

#[test]
fn a_datacenter_changes_between_primary_and_secondary() {
    let (_, first) = begin();
    let mut store = Store::new();
    let own = initialize(
        &store.reader().view(),
        &json!({}),
        "22222222-2222-3333-4444-555555555555".into(),
        SystemTime::now(),
    );
    let before = apply(&mut store, 1, &own.expect("settings").expect("a command"));
    let ca = join(&first, &mut store, 2);
    assert_eq!(ca.roots.len(), 2, "services trust the certificates from before");
    assert_eq!(ca.active_root().map(|root| &root.id), first.active_root().map(|root| &root.id));
    let later = SystemTime::now() + DAY * 7;
    let pruned = prune(&store.reader().view(), later).expect("the old root is not needed any more");
    let ids = |ca: &MeshCa| ca.roots.iter().map(|root| root.id.clone()).collect::<Vec<_>>();
    assert_eq!(ids(&apply(&mut store, 3, &pruned)), ids(&first));
    let alone =
        initialize(&store.reader().view(), &json!({}), String::new(), later).expect("settings");
    let ca = apply(&mut store, 4, &alone.expect("its own root"));
    assert!(
        ca.active_root()
            .is_some_and(|root| root.id != before.roots[0].id && root.id != first.roots[0].id)
    );
    assert!(sign(&ca, &service(&ca, "web"), &[]).is_ok());
}

fn der(pem: &str) -> Vec<u8> {
    x509_parser::pem::parse_x509_pem(pem.as_bytes()).expect("PEM").1.contents
}

/// Returns the start and the end of the validity in seconds since 1970, and the serial number.
fn validity_and_serial(pem: &str) -> (i64, i64, String) {
    let der = der(pem);
    let (_, certificate) = x509_parser::parse_x509_certificate(&der).expect("a certificate");
    let validity = certificate.validity();
    (
        validity.not_before.timestamp(),
        validity.not_after.timestamp(),
        certificate.raw_serial_as_string(),
    )
}

#[test]
fn certificates_have_their_validity_and_a_positive_serial_number() {
    let (_, ca) = begin();
    let (start, life, serial) = (2_000_000_000, 72 * 3600, 0x8000_0000_0000_0102);
    let now = SystemTime::UNIX_EPOCH + Duration::from_secs(start);
    let (start, expected_serial) =
        (i64::try_from(start).unwrap(), "40:00:00:00:00:00:00:81".to_owned());
    let (_, request) = new_request(&service(&ca, "web"), &[], &[]).unwrap();
    let signing = Signing { datacenter: "dc1", gateway: None, serial, index: 9, now };
    let leaf = SigningRequest::read(&request).unwrap().sign(&ca, &signing).unwrap();
    assert_eq!(
        validity_and_serial(&leaf.cert_pem),
        (start - 60, start - 60 + life, expected_serial.clone())
    );
    assert_eq!(
        (&*leaf.valid_after, &*leaf.valid_before),
        ("2033-05-18T03:32:20Z", "2033-05-21T03:32:20Z")
    );
    assert_eq!(
        (&leaf.serial_number, leaf.create_index, leaf.modify_index),
        (&expected_serial, 9, 9)
    );
    let server = server_certificate(&ca, "server.dc1.peering.x.consul", serial, now).unwrap();
    assert_eq!(validity_and_serial(&server.chain_pem), (start - 60, start + life, expected_serial));
    assert_eq!(server.renew_at, now + DAY * 3 / 2);
    assert!(Identity::is_in(&der(&leaf.cert_pem)) && !Identity::is_in(&der(&server.chain_pem)));
}

#[test]
fn only_agents_get_addresses_and_gateways_get_their_hosts() {
    let (_, ca) = begin();
    let agent = Identity::Agent {
        trust_domain: ca.trust_domain(),
        datacenter: "dc1".into(),
        name: "n1".into(),
    };
    for (identity, expected) in [(agent, 3), (service(&ca, "edge"), 2)] {
        let der = der(&sign(&ca, &identity, &["shop.example.com"]).unwrap().cert_pem);
        let (_, certificate) = x509_parser::parse_x509_certificate(&der).unwrap();
        let names = &certificate.subject_alternative_name().unwrap().unwrap().value.general_names;
        assert_eq!(names.len(), expected, "{names:?}");
    }
}

#[test]
fn no_wildcard_covers_a_server() {
    let (_, ca) = begin();
    for name in ["*.*.example", "*.dc1.example", "*.dc2.peering.x.consul"] {
        let error = sign(&ca, &service(&ca, "edge"), &[name]).err().expect(name).to_string();
        assert!(error.contains("name of a server"), "{name}: {error}");
    }
}

#[test]
fn empty_names_and_long_requests_are_refused() {
    for uri in
        ["spiffe://x.consul/ns/default/dc/dc1/svc/", "spiffe://x.consul/agent/client/dc/dc1/id/"]
    {
        assert!(Identity::parse(uri).is_err(), "{uri}");
    }
    let (_, request) = new_request(&service(&begin().1, "web"), &[], &[]).unwrap();
    let is_read = |length: usize| SigningRequest::read(&format!("{request:\n<length$}")).is_ok();
    assert!(is_read(16 * 1024) && !is_read(16 * 1024 + 1));
}

#[test]
fn another_kind_of_key_rotates_the_root() {
    let (mut store, first) = begin();
    let config = json!({"PrivateKeyType": "rsa", "PrivateKeyBits": 2048});
    let ca = changed(&mut store, 2, config.clone());
    let root = ca.active_root().expect("a root");
    assert_eq!((root.private_key_type.as_str(), root.private_key_bits), ("rsa", 2048));
    let leaf = sign(&ca, &service(&ca, "web"), &[]).expect("signed");
    assert!(is_chain(&[&leaf.cert_pem, &first.active_root().expect("a root").root_cert]));
    assert_eq!(changed(&mut store, 3, config).roots, ca.roots);

    let roots = PrimaryRoots { trust_domain: ca.trust_domain(), roots: ca.roots.clone() };
    let (key, request) = new_intermediate(&roots, &json!({"PrivateKeyBits": 384})).expect("a key");
    assert_eq!(keys::kind(&keys::read(&key).expect("a key")), ("ec", 384));
    let signed = sign_intermediate(&ca, &request, 5, SystemTime::now()).expect("signed");
    assert!(is_chain(&[&signed, &root.root_cert]));
}

#[test]
fn authorities_can_have_keys_on_p521() {
    let (mut store, first) = begin();
    let config = json!({"PrivateKeyType": "ec", "PrivateKeyBits": 521});
    let ca = changed(&mut store, 2, config.clone());
    let (root, old) = (ca.active_root().expect("a root"), first.active_root().expect("a root"));
    assert_eq!((root.private_key_type.as_str(), root.private_key_bits), ("ec", 521));
    let leaf = sign(&ca, &service(&ca, "web"), &[]).expect("signed");
    assert!(is_chain(&[&leaf.cert_pem, &old.root_cert]));

    let roots = PrimaryRoots { trust_domain: ca.trust_domain(), roots: ca.roots.clone() };
    let (_, request) = new_intermediate(&roots, &config).expect("a key");
    let signed = sign_intermediate(&ca, &request, 5, SystemTime::now()).expect("signed");
    assert!(is_signed_by(&signed, &root.root_cert).expect("supported"));
    let other = include_str!("../../../../tests/data/p521-root.pem");
    assert!(is_signed_by(other, other).expect("supported"));
    assert!(!is_signed_by(&signed, other).expect("supported"));
}

#[test]
fn a_configuration_without_a_root_is_found_in_advance() {
    let key = keys::generate(KeyKind::P256).expect("a key").serialize_pem();
    for config in
        [json!({"PrivateKeyType": "rsa", "PrivateKeyBits": 4096}), json!({"PrivateKey": key})]
    {
        check_config(&config).expect("a valid configuration");
    }
    for (config, reason) in [
        (json!({"PrivateKeyBits": 224}), "generate only"),
        (json!({"PrivateKeyType": "rsa"}), "2048 or 4096"),
        (json!({"PrivateKey": "x"}), "error parsing private key"),
    ] {
        let error = check_config(&config).expect_err("no root").to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn a_root_from_the_future_is_replaced_and_its_certificates_stay_valid() {
    let now = SystemTime::now();
    let ahead = now + Duration::from_hours(2);
    let mut store = Store::new();
    let id = "11111111-2222-3333-4444-555555555555".to_owned();
    let command = initialize(&store.reader().view(), &json!({}), id, ahead).expect("good settings");
    let old = apply(&mut store, 1, &command.expect("there was no authority"));
    let leaf = sign(&old, &service(&old, "web"), &[]).expect("signed");
    let repair = |store: &Store, now| repair_root(&store.reader().view(), now).expect("readable");
    assert!(repair(&store, ahead - Duration::from_secs(30)).is_none(), "a small difference");

    let command = repair(&store, now).expect("a repair");
    let new = apply(&mut store, 2, &command);
    let [root] = &new.roots[..] else { panic!("{:?}", new.roots) };
    assert!(root.active && valid_from(&root.root_cert) <= now && root.id != old.roots[0].id);
    assert_eq!(root.not_after, old.roots[0].not_after);
    assert!(is_chain(&[&leaf.cert_pem, &root.root_cert]));
    assert!(repair(&store, now).is_none());

    let config = json!({"PrivateKey": old.private_key, "RootCert": old.roots[0].root_cert});
    changed(&mut store, 3, config);
    assert!(repair(&store, now).is_none(), "the operator has chosen this certificate");
}

#[test]
fn an_intermediate_from_the_future_is_not_fresh() {
    let (_, ca) = begin();
    let primary = PrimaryRoots { trust_domain: ca.trust_domain(), roots: ca.roots.clone() };
    let (_, request) = new_intermediate(&primary, &json!({})).expect("a request");
    let now = SystemTime::now();
    let is_fresh_from = |seconds| {
        let signed = sign_intermediate(&ca, &request, 1, now + Duration::from_secs(seconds));
        is_fresh(&signed.expect("signed"), &ca.roots[0].root_cert, now)
    };
    assert_eq!([0, 100, 7200].map(is_fresh_from), [true, true, false]);
}
