"""Writes src/messages.binpb: a descriptor set with the messages of Envoy that resources are made of.

    pip install xds-protos==1.85.0 protobuf==7.37.1 && python3 messages.py
"""

import importlib
import pathlib
import pkgutil

from google.protobuf import descriptor_pb2, descriptor_pool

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


def load(name):
    package = name.rsplit(".", 1)[0]
    for module in pkgutil.iter_modules(importlib.import_module(package).__path__):
        if module.name.endswith("_pb2"):
            importlib.import_module(f"{package}.{module.name}")
    return descriptor_pool.Default().FindMessageTypeByName(name)


def is_wanted(field):
    # Expressions have many messages, which nothing here needs.
    return not (field.message_type and ".expr." in field.message_type.full_name)


def collect(descriptor, found):
    """Adds a message or enum to `found`, with the message around it and the types of its fields."""
    if descriptor is None or descriptor.full_name in found:
        return
    found[descriptor.full_name] = descriptor
    collect(descriptor.containing_type, found)
    for field in filter(is_wanted, getattr(descriptor, "fields", [])):
        collect(field.message_type or field.enum_type, found)


def describe(descriptor, file, messages, enums, found):
    """Appends what the encoder needs of a message or enum, and adds its imports to `file`."""
    if descriptor.full_name not in found:
        return
    if not hasattr(descriptor, "fields"):
        enum = enums.add(name=descriptor.name)
        for value in descriptor.values:
            enum.value.add(name=value.name, number=value.number)
        assert len({value.number for value in descriptor.values}) == len(enum.value), "aliases"
        return
    message = messages.add(name=descriptor.name)
    if descriptor.GetOptions().map_entry:
        message.options.map_entry = True
    for field in filter(is_wanted, descriptor.fields):
        label = "LABEL_REPEATED" if field.is_repeated else "LABEL_OPTIONAL"
        copy = message.field.add(name=field.name, number=field.number, type=field.type, label=label)
        if kind := field.message_type or field.enum_type:
            copy.type_name = f".{kind.full_name}"
            if kind.file.name not in [file.name, *file.dependency]:
                file.dependency.append(kind.file.name)
    if descriptor.name == "TcpProxy":
        # Envoy 1.39 has added this field, and xds-protos lacks it.
        message.field.add(
            name="check_drain_close",
            number=24,
            type="TYPE_MESSAGE",
            label="LABEL_OPTIONAL",
            type_name=".google.protobuf.BoolValue",
        )
    for nested in [*descriptor.nested_types, *descriptor.enum_types]:
        describe(nested, file, message.nested_type, message.enum_type, found)


def add_file(name, files, found):
    """Adds a file to `files`, after those that it imports."""
    if name in files:
        return
    source = descriptor_pool.Default().FindFileByName(name)
    file = descriptor_pb2.FileDescriptorProto(name=name, package=source.package, syntax="proto3")
    for _, descriptor in sorted({**source.message_types_by_name, **source.enum_types_by_name}.items()):
        describe(descriptor, file, file.message_type, file.enum_type, found)
    for dependency in file.dependency:
        add_file(dependency, files, found)
    files[name] = file


found, files = {}, {}
for root in ROOTS:
    collect(load(root), found)
for name in sorted({descriptor.file.name for descriptor in found.values()}):
    add_file(name, files, found)
encoded = descriptor_pb2.FileDescriptorSet(file=files.values()).SerializeToString(deterministic=True)
(pathlib.Path(__file__).parent / "src/messages.binpb").write_bytes(encoded)
