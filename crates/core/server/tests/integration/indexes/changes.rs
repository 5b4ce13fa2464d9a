//! Random changes of all data that queries can read.

use model::{
    AclAuthMethod, AclBindingRule, AclLink, AclPolicy, AclRole, AclToken, Blob, Coordinate,
    EntryKind, KvChange, KvCopy, KvVerb, MeshCa, NodeCoordinate, Peering, Timestamp, Token,
};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use serde_json::json;
use server::peering;
use server::request::{MeshWrite, Write};
use state::{AclCommand, Command, DeletePeering, ImportServices};

use super::queries::ID;
use crate::permitted_requests::from;
use crate::watches::{SECRET, Server, entry, intention};

/// Rules that allow what the default policy does not.
pub const FULL_ACCESS: &str = r#"acl = "write" registration = "write""#;
const RULES: [&str; 6] = [
    FULL_ACCESS,
    r#"acl = "read" node "n1" { policy = "deny" } session "n1" { policy = "deny" }"#,
    r#"service "db" { policy = "deny" } key "a/1" { policy = "deny" }"#,
    r#"key_prefix "a/b/" { policy = "deny" } query "db" { policy = "deny" }"#,
    r#"service_prefix "" { policy = "deny" } key_prefix "a" { policy = "deny" }"#,
    r#"node "n2" { policy = "deny" } service "web" { policy = "deny" } mesh = "deny""#,
];

/// Change of a server.
#[derive(Debug)]
pub enum Change {
    Write(Box<Write>),
    Command(Box<Command>),
    /// The server loads its own snapshot.
    Restart,
    Restore,
}

impl Change {
    pub fn apply(&self, server: &mut Server) {
        match self {
            // Random writes can be invalid.
            Self::Write(write) => drop(server.fixture.answer(write)),
            Self::Command(command) => drop(server.fixture.apply(&command.encode())),
            Self::Restart => {
                let mut bytes = Vec::new();
                server.fixture.store.snapshot().write_to(&mut bytes).expect("a snapshot");
                server.fixture.store.restore(&*bytes).expect("a valid snapshot");
            }
            Self::Restore => server.restore(),
        }
    }
}

/// Source of changes.
pub struct Changes {
    pub random: SmallRng,
    /// Certificate for peerings.
    pub certificate: String,
}

impl Changes {
    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        *all.choose(&mut self.random).expect("not empty")
    }

    fn number(&mut self, end: u32) -> u32 {
        self.random.random_range(0..end)
    }

    /// Returns a change that fits the state of a server.
    pub fn next(&mut self, server: &Server) -> Change {
        let view = server.fixture.reader.view();
        match self.number(100) {
            0..26 => Change::Write(Box::new(self.of_catalog())),
            26..44 => Change::Write(Box::new(self.of_keys())),
            44..48 => Change::Command(Box::new(Command::ReapTombstones {
                index: view.tombstones_index(),
            })),
            48..68 => Change::Write(Box::new(self.of_entries())),
            68..76 => Change::Write(Box::new(self.of_others())),
            76..79 => Change::Command(Box::new(self.of_leader())),
            79..92 => Change::Command(Box::new(Command::Acl(self.of_acls()))),
            92..97 => Change::Command(Box::new(self.of_peers(&view))),
            97 => {
                let cluster_id = format!("{}{}", self.number(10), &ID[1..]);
                let config = json!({"Provider": "consul", "Config": {"Name": cluster_id}});
                let ca = MeshCa { cluster_id, config, ..MeshCa::default() };
                let expected_index = view.mesh_ca().map_or(0, |it| it.modify_index);
                Change::Command(Box::new(Command::PutMeshCa(state::PutMeshCa {
                    ca,
                    expected_index,
                })))
            }
            98 => Change::Restart,
            _ => Change::Restore,
        }
    }

    fn of_catalog(&mut self) -> Write {
        let node = self.pick(&["n1", "n1", "n2"]);
        let id = self.pick(&["db", "db", "web", "proxy", "gateway"]);
        match self.number(12) {
            0 => return Write::Deregister(from(json!({"Node": node}))),
            1 | 2 => return Write::Deregister(from(json!({"Node": node, "ServiceID": id}))),
            3 => return Write::Deregister(from(json!({"Node": node, "CheckID": id}))),
            _ => {}
        }
        let rack = self.pick(&["1", "1", "1", "2"]);
        let name = self.pick(&[id, id, id, id, "db", "DB"]);
        let mut service = json!({"ID": id, "Service": name, "Port": 1, "Tags": [rack]});
        if id == "proxy" {
            service["Kind"] = json!("connect-proxy");
            service["Proxy"] = json!({"DestinationServiceName": self.pick(&["db", "db", "web"])});
        } else if id == "gateway" {
            service["Kind"] = json!(self.pick(&["terminating-gateway", "ingress-gateway"]));
        }
        let check = json!({
            "CheckID": id, "ServiceID": self.pick(&[id, id, ""]),
            "Status": self.pick(&["passing", "critical"]), "Notes": rack,
            "Type": self.pick(&["", model::entry::ApiGateway::REJECTION_CHECK]),
        });
        let mut all = json!({"Node": node, "Address": "a", "NodeMeta": {"rack": rack}});
        for (field, value) in [("Service", service), ("Check", check)] {
            if self.number(4) > 0 {
                all[field] = value;
            }
        }
        Write::Register(from(all))
    }

    fn of_keys(&mut self) -> Write {
        use KvVerb::{Delete, DeleteTree, Lock, Set};
        if self.number(20) == 0 {
            let (from, to) = self.pick(&[("a/", "c/"), ("c/", "a/")]);
            let (from, to) = (from.into(), to.into());
            return Write::KvCopy(KvCopy { from, to, is_move: true, ..KvCopy::default() });
        }
        let verb = self.pick(&[Set, Set, Set, Set, Lock, Delete, Delete, DeleteTree]);
        let key = match verb {
            DeleteTree => self.pick(&["", "a", "a/b", "a/b/1", "c/"]),
            _ => self.pick(&["a/1", "a/2", "a/b/1", "a/b/2", "c/1", "c/2"]),
        };
        let value = Blob::new(vec![self.random.random()]);
        let session = if verb == Lock { ID } else { "" }.into();
        Write::Kv(KvChange { verb, key: key.into(), value, session, ..KvChange::default() })
    }

    fn of_entries(&mut self) -> Write {
        use EntryKind as Kind;
        let (name, linked) = (self.pick(&["db", "db", "web"]), self.pick(&["db", "web", "*"]));
        let protocol = self.pick(&["tcp", "tcp", "http"]);
        let services = json!([{"Name": linked}]);
        let listener = json!({"Port": 1, "Protocol": protocol, "Services": services});
        let target =
            self.pick(&[json!({"Service": "web"}), json!({"Peer": "db"})].each_ref()).clone();
        let all = [
            (Kind::ServiceDefaults, name, json!({"Protocol": protocol})),
            (
                Kind::ServiceDefaults,
                name,
                json!({"Destination": {"Addresses": ["a.b"], "Port": 1}}),
            ),
            (Kind::ProxyDefaults, "global", json!({"Config": {"protocol": protocol}})),
            (Kind::ServiceResolver, "db", json!({"Redirect": target})),
            (Kind::TerminatingGateway, "gateway", json!({"Services": services})),
            (Kind::IngressGateway, "gateway", json!({"Listeners": [listener]})),
            (
                Kind::ApiGateway,
                "gateway",
                json!({"Listeners": [{"Name": "l", "Port": 1, "Protocol": protocol}]}),
            ),
            (
                Kind::TcpRoute,
                "db",
                json!({"Parents": [{"Name": "gateway"}], "Services": [{"Name": name}]}),
            ),
            (
                Kind::ExportedServices,
                "default",
                json!({"Services": [{"Name": linked, "Consumers": [{"Peer": "db"}]}]}),
            ),
        ];
        let (kind, name, fields) = self.pick(&all.each_ref());
        match self.number(3) {
            0 => MeshWrite::DeleteEntry { kind: *kind, name: (*name).into(), cas: None }.into(),
            _ => entry(*kind, name, fields),
        }
    }

    fn of_others(&mut self) -> Write {
        let (node, name) = (self.pick(&["n1", "n1", "n2"]), self.pick(&["db", "web"]));
        let action = self.pick(&["allow", "deny"]);
        match self.number(9) {
            0 | 1 => Write::SessionCreate(from(json!({"ID": ID, "Node": node, "NodeChecks": []}))),
            2 => Write::SessionDestroy(ID.into()),
            3 => intention(self.pick(&["web", "*"]), self.pick(&["db", "*"]), action),
            4 => {
                let it = json!({
                    "ID": ID, "SourceName": "db", "DestinationName": "web", "Action": action,
                });
                MeshWrite::CreateIntention(from(it)).into()
            }
            5 => {
                let (kind, name) = (EntryKind::ServiceIntentions, name.into());
                MeshWrite::DeleteEntry { kind, name, cas: None }.into()
            }
            6 => {
                let change = json!({"Service": name, "Addresses": ["240.9.0.1"]});
                MeshWrite::AssignVirtualIps(from(change)).into()
            }
            _ => {
                let vec = vec![self.number(5).into(); Coordinate::DIMENSIONS];
                let coord = Coordinate { vec, ..Coordinate::default() };
                let node = node.into();
                Write::Coordinate(NodeCoordinate { node, coord, ..NodeCoordinate::default() })
            }
        }
    }

    /// Returns a command for a prepared query or a shared instance.
    fn of_leader(&mut self) -> Command {
        let (name, notes) = (self.pick(&["db", "web"]), self.number(99).to_string());
        let node = format!("{}a", model::agentless::NODE_PREFIX);
        match self.number(6) {
            0 => Command::PreparedQueryDeletion { id: ID.into() },
            1..4 => {
                let service = json!({"Service": name, "Tags": [notes]});
                Command::PreparedQuery(from(json!({"ID": ID, "Name": "db", "Service": service})))
            }
            _ => Command::Register(from(json!({
                "Node": node, "Address": "a", "Service": {"ID": "db", "Service": name},
                "Checks": [{"Node": node, "CheckID": "db", "ServiceID": "db", "Notes": notes}],
            }))),
        }
    }

    /// Returns some of the links to these IDs.
    fn links(&mut self, ids: &[&str]) -> Vec<AclLink> {
        let link = |id: &&str| AclLink { id: (*id).into(), name: String::new() };
        ids.iter().filter(|_| self.number(4) > 0).map(link).collect()
    }

    fn of_acls(&mut self) -> AclCommand {
        let (id, name) = self.pick(&[("p", "p"), (ID, "db"), (ID, "db")]);
        let (id, name, description) = (id.to_owned(), name.into(), self.number(99).to_string());
        let (policies, roles) = (self.links(&["p", ID]), self.links(&[ID]));
        let (accessor, secret) = self.pick(&[("t", SECRET), (ID, ID)]);
        match self.number(20) {
            0..6 => {
                let rules = if id == "p" { FULL_ACCESS } else { self.pick(&RULES) }.into();
                AclCommand::PutPolicy(AclPolicy { id, name, rules, ..Default::default() }.into())
            }
            6 | 7 => AclCommand::DeletePolicy(self.pick(&["p", ID, ID, ID]).into()),
            8 | 9 => {
                let (id, name) = (ID.into(), "db".into());
                AclCommand::PutRole(AclRole { id, name, policies, ..Default::default() }.into())
            }
            10 => AclCommand::DeleteRole(ID.into()),
            11..16 => AclCommand::PutToken(Box::new(AclToken {
                accessor_id: accessor.into(),
                secret_id: Token::new(secret),
                policies: if accessor == ID { Vec::new() } else { policies },
                roles: if accessor == ID { Vec::new() } else { roles },
                rules: if accessor == ID {
                    format!("key \"{description}\" {{ policy = \"read\" }}")
                } else {
                    String::new()
                },
                description,
                create_time: Timestamp(1),
                ..AclToken::default()
            })),
            16 => AclCommand::DeleteTokens(vec![self.pick(&["t", ID, ID, ID]).into()]),
            17 => {
                let method = AclAuthMethod { name: "db".into(), description, ..Default::default() };
                AclCommand::PutAuthMethod(method.into())
            }
            18 => {
                let (id, auth_method) = (ID.into(), "db".into());
                let rule = AclBindingRule { id, auth_method, description, ..Default::default() };
                AclCommand::PutBindingRule(rule.into())
            }
            _ => AclCommand::DeleteAuthMethod("db".into()),
        }
    }

    fn of_peers(&mut self, view: &state::View) -> Command {
        let (name, id) = ("db".to_owned(), ID.to_owned());
        let (service, rack) = (self.pick(&["db", "db", "proxy"]), self.pick(&["1", "2"]));
        let row = json!({
            "Node": {"Node": "n1", "Meta": {"rack": rack}},
            "Service": {"Service": service, "Tags": [rack]},
            "Checks": [{
                "Node": "n1", "ServiceName": service, "Status": self.pick(&["passing", "critical"]),
            }],
        });
        let imported =
            from(json!({"Service": service, "Instances": [row], "MeshInstances": [row]}));
        let (services, removed) = match self.number(8) {
            number if number == 0 || view.peering(&name).is_none() => {
                let peer_ca_pems = vec![self.certificate.clone()];
                return peering::put(
                    view,
                    Peering { id, name, peer_ca_pems, ..Default::default() },
                );
            }
            1 => return Command::DeletePeering(DeletePeering { name, id }),
            2 | 3 => (Vec::new(), vec![service.into()]),
            _ => (vec![imported], Vec::new()),
        };
        Command::ImportServices(ImportServices { name, id, services, removed, deltas: Vec::new() })
    }
}
