"""Prints src/messages.txt: the messages of Envoy that resources are made of, with the numbers of their fields.

    pip install xds-protos && python3 messages.py > src/messages.txt
"""

import importlib
import pkgutil

from google.protobuf import descriptor_pool
from google.protobuf.descriptor import FieldDescriptor

# Resources, and the extensions that are encoded here. Envoy converts all other extensions from JSON.
ROOTS = """
envoy.config.cluster.v3.Cluster
envoy.config.core.v3.TypedExtensionConfig
envoy.config.listener.v3.Listener
envoy.extensions.access_loggers.file.v3.FileAccessLog
envoy.extensions.access_loggers.stream.v3.StderrAccessLog
envoy.extensions.access_loggers.stream.v3.StdoutAccessLog
envoy.extensions.clusters.aggregate.v3.ClusterConfig
envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication
envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
envoy.extensions.filters.http.rbac.v3.RBACPerRoute
envoy.extensions.filters.http.router.v3.Router
envoy.extensions.filters.listener.original_dst.v3.OriginalDst
envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector
envoy.extensions.filters.network.connection_limit.v3.ConnectionLimit
envoy.extensions.filters.network.ext_authz.v3.ExtAuthz
envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
envoy.extensions.filters.network.rbac.v3.RBAC
envoy.extensions.filters.network.sni_cluster.v3.SniCluster
envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
envoy.extensions.transport_sockets.tls.v3.Secret
envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
envoy.extensions.upstreams.http.v3.HttpProtocolOptions
xds.type.v3.TypedStruct
""".split()
SCALARS = {number: name[5:].lower() for name, number in vars(FieldDescriptor).items() if name.startswith("TYPE_")}


def load(name):
    package = name.rsplit(".", 1)[0]
    for module in pkgutil.iter_modules(importlib.import_module(package).__path__):
        if module.name.endswith("_pb2"):
            importlib.import_module(f"{package}.{module.name}")
    return descriptor_pool.Default().FindMessageTypeByName(name)


def describe(message, found):
    if message.full_name in found or message.full_name.startswith("google.protobuf."):
        return
    lines = found[message.full_name] = []
    for field in sorted(message.fields, key=lambda field: field.number):
        shape, value = "repeated " if field.is_repeated else "", field
        if field.message_type and field.message_type.GetOptions().map_entry:
            shape, value = "map ", field.message_type.fields_by_name["value"]
        kind = SCALARS[value.type]
        if value.enum_type:
            kind += "".join(f" {it.name}={it.number}" for it in value.enum_type.values)
        if value.message_type:
            kind = value.message_type.full_name
            # Expressions have many messages, which nothing here needs.
            if ".expr." in kind:
                continue
            describe(value.message_type, found)
        lines.append(f"  {field.number} {field.name} {shape}{kind}")


messages = {}
for root in ROOTS:
    describe(load(root), messages)
for name, fields in sorted(messages.items()):
    print("\n".join([name, *fields]))
