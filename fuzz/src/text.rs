//! Decoders for text written by users: configuration, command lines, filter expressions, ACL rules,
//! tokens and config entries.

use std::sync::LazyLock;

use acl::{Authorizer, Level, Resource, Rules, Syntax};
use cli::flags::parse;
use cli::{COMMANDS, complete};
use config::{Format, Host, Inputs, Interface, Source};
use filter::{Filter, JsonRow};
use jwt::{Keys, Mappings, PublicKey, Unverified};
use model::Json;
use serde_json::json;

fn host() -> Host {
    let interface = Interface::new("eth0", [10, 0, 0, 5].into());
    Host { name: "testhost".to_owned(), interfaces: vec![interface], ..Host::default() }
}

/// Parses a configuration file; the first byte selects the format.
pub(super) fn config(bytes: &[u8]) {
    let Some((&kind, bytes)) = bytes.split_first() else { return };
    let format = if kind == b'{' { Format::Json } else { Format::Hcl };
    let source =
        Source { name: "x".to_owned(), format, text: String::from_utf8_lossy(bytes).into_owned() };
    let inputs = Inputs { dev: kind == b'd', files: vec![source], ..Inputs::default() };
    match config::load(&inputs, &host()) {
        Ok(loaded) => assert!(loaded.debug_config().is_object()),
        Err(problems) => assert!(!problems.to_string().is_empty()),
    }
}

/// Parses a command line. The first byte selects the command; each line of the rest is an argument.
pub(super) fn flags(bytes: &[u8]) {
    let Some((&at, bytes)) = bytes.split_first() else { return };
    let text = String::from_utf8_lossy(bytes);
    let command = &COMMANDS[usize::from(at) % COMMANDS.len()];
    let words: Vec<String> = text.split('\n').map(str::to_owned).collect();
    if let Ok(parsed) = parse(&command.all_flags(), &words) {
        assert!(parsed.args.len() + parsed.flags.len() <= words.len(), "nothing is made up");
        let flags =
            parsed.flags.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        // The flags of the agent are settings; the flags of other commands are ignored.
        let _ = config::load(&Inputs { flags, ..Inputs::default() }, &host());
    }
    let line = format!("consul {} {}", command.name, text.replace('\n', " "));
    let _ = complete::candidates(COMMANDS, &line, Some(usize::from(at)));
}

/// Evaluates a filter expression on one row of each type.
pub(super) fn filter(bytes: &[u8]) {
    static ROW: LazyLock<Json> = LazyLock::new(|| {
        let service = json!({
            "ID": "web1", "Service": "web", "Tags": ["a", "b"], "Meta": {"version": "2"}, "Port": 80,
            "Proxy": {"Upstreams": [{"DestinationName": "db"}]},
        });
        let node =
            json!({"Node": "n1", "Meta": {"rack": "r1"}, "TaggedAddresses": {"lan": "10.0.0.1"}});
        json!({"Node": node, "Service": service, "Checks": [{"Status": "passing", "Name": "c"}]})
    });
    let text = String::from_utf8_lossy(bytes);
    let rows = [
        (&*filter::HEALTH, &*ROW),
        (&*filter::NODE, &ROW["Node"]),
        (&*filter::NODE_SERVICE, &ROW["Service"]),
    ];
    for (schema, value) in rows {
        if let Ok(filter) = Filter::parse(&text, schema) {
            let _matches = filter.matches(&JsonRow { value, schema });
        }
    }
}

/// Parses ACL rules in the legacy and the current syntax. Translated rules must be valid.
pub(super) fn acl_rules(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    for syntax in [Syntax::Current, Syntax::Legacy] {
        if let Ok(rules) = Rules::parse(&text, syntax) {
            let authorizer = Authorizer::new([&rules], acl::Default::Deny);
            for resource in [Resource::Key, Resource::Service, Resource::Operator] {
                let allowed = authorizer.allows(resource, "a/b", Level::Write);
                let explained = authorizer.explain(resource, "a/b", Level::Write);
                assert_eq!(explained.allowed, allowed, "an explanation says what is done");
            }
        }
    }
    if let Ok(translated) = acl::translate(&text) {
        assert!(Rules::parse_stored(&translated, Syntax::Current).is_ok(), "{translated}");
    }
}

/// Verifies a JWT with the issuer's keys, which follow after the first line feed. Claims are mapped
/// in any case, because random input never has a valid signature.
pub(super) fn jwt(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let (token, keys) = text.split_once('\n').unwrap_or((&text, ""));
    let keys = Keys::from_jwks(keys.as_bytes())
        .or_else(|_| PublicKey::from_pem(keys).map(|key| Keys::unnamed(vec![key])));
    let Ok(token) = Unverified::parse(token) else { return };
    if let Ok(keys) = keys {
        let _ = keys.verify(&token, &[]);
    }
    let names = |claim: &str| [(claim.to_owned(), "name".to_owned())].into();
    let _ = Mappings { values: names("sub"), lists: names("/groups/names") }.apply(token.claims());
}

/// Parses a config entry in HCL or JSON. Parsing the result again must return the same entry.
pub(super) fn config_entry(bytes: &[u8]) {
    let Ok(parsed) = config::parse_entry(&String::from_utf8_lossy(bytes)) else { return };
    let written = serde_json::to_value(&parsed.entry).expect("entries are JSON");
    let again = config::read_entry(&written).unwrap_or_else(|error| panic!("{written}: {error}"));
    assert_eq!(serde_json::to_value(&again.entry).expect("entries are JSON"), written);
}
