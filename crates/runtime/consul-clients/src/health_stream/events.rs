//! Events of a health stream.

use bytes::Bytes;
use model::{
    CheckDefinition, CheckServiceNode, HealthCheck, Locality, Node, NodeService, ProxySettings,
};

use crate::limits::BATCH_BYTES;
use crate::wire::protobuf::Message;

/// Message of the stream.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Event {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// True after the first instances, which are then complete.
    #[prost(bool, tag = "2")]
    pub ends_copy: bool,
    /// True if the agent must forget the instances that it has.
    #[prost(bool, tag = "3")]
    pub replaces_copy: bool,
    /// Encoded list of changes.
    #[prost(bytes = "vec", optional, tag = "4")]
    pub batch: Option<Vec<u8>>,
}

/// Fields by which an agent identifies an instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct InstanceName {
    peer: Box<str>,
    node: Box<str>,
    id: Box<str>,
}

/// New, changed or removed instance.
pub struct Change {
    pub name: InstanceName,
    pub is_removal: bool,
    /// Encoded instance.
    pub row: Bytes,
}

impl Change {
    pub fn put(row: &CheckServiceNode) -> Self {
        let name = InstanceName {
            peer: row.node.peer_name.as_str().into(),
            node: row.node.node.as_str().into(),
            id: row.service.id.as_str().into(),
        };
        let mut out = Message::default();
        put_row(&mut out, row);
        Self { name, is_removal: false, row: out.0.into() }
    }

    pub fn removal(name: InstanceName) -> Self {
        let mut out = Message::default();
        out.message(1, |node| node.text(2, &name.node).text(9, &name.peer))
            .message(2, |service| service.text(2, &name.id));
        Self { name, is_removal: true, row: out.0.into() }
    }
}

/// Returns the events for these changes.
pub fn batches(index: u64, changes: Vec<Change>) -> impl Iterator<Item = Event> {
    let mut changes = changes.into_iter();
    std::iter::from_fn(move || {
        let mut batch = Message::default();
        while batch.0.len() < BATCH_BYTES
            && let Some(Change { is_removal, row, .. }) = changes.next()
        {
            batch.message(1, |event| {
                event.number(1, index).message(10, |it| {
                    it.flag(1, is_removal).message(2, |it| {
                        it.0.extend_from_slice(&row);
                        it
                    })
                })
            });
        }
        (!batch.0.is_empty()).then(|| Event { index, batch: Some(batch.0), ..Event::default() })
    })
}

fn put_row<'m>(out: &'m mut Message, row: &CheckServiceNode) -> &'m mut Message {
    out.message(1, |it| put_node(it, &row.node))
        .message(2, |it| put_service(it, &row.service))
        .each(3, row.checks.iter(), |it, check| put_check(it, check))
}

fn put_locality<'m>(out: &'m mut Message, given: &Locality) -> &'m mut Message {
    out.text(1, &given.region).text(2, &given.zone)
}

fn put_node<'m>(out: &'m mut Message, node: &Node) -> &'m mut Message {
    let Node {
        id,
        node,
        address,
        datacenter,
        tagged_addresses,
        meta,
        locality,
        peer_name,
        create_index,
        modify_index,
    } = node;
    out.text(1, id)
        .text(2, node)
        .text(3, address)
        .text(4, datacenter)
        .text_map(5, tagged_addresses.as_ref())
        .text_map(6, meta.as_ref())
        .indexes(7, *create_index, *modify_index)
        .text(9, peer_name)
        .each(10, locality, |it, locality| put_locality(it, locality))
}

fn put_service<'m>(out: &'m mut Message, service: &NodeService) -> &'m mut Message {
    let NodeService {
        kind,
        id,
        service,
        tags,
        address,
        tagged_addresses,
        meta,
        port,
        ports,
        socket_path,
        weights,
        enable_tag_override,
        proxy,
        connect,
        locality,
        peer_name,
        create_index,
        modify_index,
    } = service;
    out.text(1, kind.as_str())
        .text(2, id)
        .text(3, service)
        .texts(4, tags)
        .text(5, address)
        .text_map(6, meta.as_ref())
        .signed(7, *port)
        .message(8, |it| it.signed(1, weights.passing).signed(2, weights.warning))
        .flag(9, *enable_tag_override)
        .each(11, (!model::is_default(proxy)).then_some(&**proxy), |it, proxy| put_proxy(it, proxy))
        .message(12, |it| {
            it.flag(1, connect.native).each(4, &connect.peer_meta, |it, peer| {
                it.texts(1, &peer.server_names).texts(2, &peer.uris).text(3, peer.protocol.as_str())
            })
        })
        .indexes(14, *create_index, *modify_index)
        .each(15, tagged_addresses, |it, (name, given)| {
            it.text(1, name).message(2, |it| it.text(1, &given.address).signed(2, given.port))
        })
        .text(17, socket_path)
        .text(18, peer_name)
        .each(19, locality, |it, locality| put_locality(it, locality))
        .each(20, ports, |it, port| {
            it.signed(1, port.port).text(2, &port.name).flag(3, port.default)
        })
}

fn put_proxy<'m>(out: &'m mut Message, proxy: &ProxySettings) -> &'m mut Message {
    let (transparent, logs) = (&proxy.transparent_proxy, &proxy.access_logs);
    out.text(1, &proxy.destination_service_name)
        .text(2, &proxy.destination_service_id)
        .text(3, &proxy.local_service_address)
        .signed(4, proxy.local_service_port)
        .object(5, &proxy.config)
        .each(6, &proxy.upstreams, |it, upstream| {
            it.text(1, &upstream.destination_type)
                .text(2, &upstream.destination_namespace)
                .text(3, &upstream.destination_name)
                .text(4, &upstream.datacenter)
                .text(5, &upstream.local_bind_address)
                .signed(6, upstream.local_bind_port)
                .object(7, &upstream.config)
                .message(8, |it| it.text(1, &upstream.mesh_gateway.mode))
                .flag(9, upstream.centrally_configured)
                .text(10, &upstream.local_bind_socket_path)
                .text(11, &upstream.local_bind_socket_mode)
                .text(13, &upstream.destination_peer)
        })
        .message(7, |it| it.text(1, &proxy.mesh_gateway.mode))
        .message(8, |it| {
            it.flag(1, proxy.expose.checks).each(2, &proxy.expose.paths, |it, path| {
                it.signed(1, path.listener_port)
                    .text(2, &path.path)
                    .signed(3, path.local_path_port)
                    .text(4, path.protocol.as_str())
                    .flag(5, path.parsed_from_check)
            })
        })
        .text(9, proxy.mode.as_str())
        .message(10, |it| {
            it.signed(1, transparent.outbound_listener_port).flag(2, transparent.dialed_directly)
        })
        .text(11, &proxy.local_service_socket_path)
        .each(12, &proxy.envoy_extensions, |it, given| {
            it.text(1, &given.name)
                .flag(2, given.required)
                .object(3, &given.arguments)
                .text(4, &given.consul_version)
                .text(5, &given.envoy_version)
        })
        .message(13, |it| {
            it.flag(1, logs.enabled)
                .flag(2, logs.disable_listener_logs)
                .text(3, logs.kind.as_str())
                .text(4, &logs.path)
                .text(5, &logs.json_format)
                .text(6, &logs.text_format)
        })
}

fn put_check<'m>(out: &'m mut Message, check: &HealthCheck) -> &'m mut Message {
    let definition = (!model::is_default(&check.definition)).then_some(&*check.definition);
    out.text(1, &check.node)
        .text(2, &check.check_id)
        .text(3, &check.name)
        .text(4, check.status.as_str())
        .text(5, &check.notes)
        .text(6, &check.output)
        .text(7, &check.service_id)
        .text(8, &check.service_name)
        .texts(9, &check.service_tags)
        .each(10, definition, |it, definition| put_definition(it, definition))
        .indexes(11, check.create_index, check.modify_index)
        .text(12, &check.kind)
        .signed(14, check.exposed_port)
        .text(15, &check.interval)
        .text(16, &check.timeout)
        .text(17, &check.peer_name)
}

fn put_definition<'m>(out: &'m mut Message, given: &CheckDefinition) -> &'m mut Message {
    out.text(1, &given.http)
        .flag(2, given.tls_skip_verify)
        .each(3, &given.header, |it, (name, values)| {
            it.text(1, name).message(2, |it| it.texts(1, values))
        })
        .text(4, &given.method)
        .text(5, &given.tcp)
        .duration(6, given.interval)
        .duration(7, given.timeout)
        .duration(8, given.deregister_critical_service_after)
        .number(9, given.output_max_size)
        .texts(10, &given.script_args)
        .text(11, &given.docker_container_id)
        .text(12, &given.shell)
        .text(13, &given.grpc)
        .flag(14, given.grpc_use_tls)
        .text(15, &given.alias_node)
        .text(16, &given.alias_service)
        .duration(17, given.ttl)
        .text(18, &given.body)
        .text(19, &given.tls_server_name)
        .text(20, &given.h2ping)
        .flag(21, given.h2ping_use_tls)
        .flag(22, given.disable_redirects)
        .text(23, &given.udp)
        .text(24, &given.os_service)
        .flag(25, given.tcp_use_tls)
        .text(26, &given.session_name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_instance_has_its_named_ports_and_the_sessions_of_its_checks() {
        let ports = json!([{"Name": "a", "Port": 80, "Default": true}, {"Name": "b", "Port": 81}]);
        let check = json!({"Definition": {"SessionName": "s"}});
        let row = json!({"Node": {}, "Service": {"Port": 80, "Ports": ports}, "Checks": [check]});
        let encoded = Change::put(&serde_json::from_value(row).unwrap()).row;
        let fields: [&[u8]; 3] = [
            // The field 20 of the service, twice.
            b"\xa2\x01\x07\x08\x50\x12\x01a\x18\x01",
            b"\xa2\x01\x05\x08\x51\x12\x01b",
            // The field 26 of the definition.
            b"\xd2\x01\x01s",
        ];
        for field in fields {
            assert!(encoded.windows(field.len()).any(|it| it == field), "{field:x?}");
        }
    }
}
