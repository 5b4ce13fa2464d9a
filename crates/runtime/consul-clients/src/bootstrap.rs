//! `auto_encrypt` and `auto_config` for agents that have no certificate yet. Their connection
//! carries one call, without yamux.

use std::io;

use budget::Class;
use budget::limits::REQUEST_BYTES_MAX;
use bytes::BytesMut;
use connect_ca::IssuedCertificate;
use model::{CaRoots, Token};
use prost::Message as _;
use rpc::auto_config::{AutoConfigCall, AutoConfigRequest, SharedSettings};
use rpc::limits::AUTO_CONFIG_TIME_MAX;
use rpc::wire::Wire;
use server::operation;
use server::request::{ReadMeta, ReadOptions, RequestError};
use state::consul_format::{CA_ROOTS, ISSUED_CERTIFICATE, Value};
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use crate::args::{Args, Read, invalid};
use crate::connection::read_values;
use crate::reply::{Outcome, convert, record};
use crate::unknown::WithUnknown;
use crate::wire::protobuf::Message;
use crate::{Agent, Context};

/// Serves the call of a connection.
pub async fn serve(agent: &Agent, Wire { mut reader, mut writer }: Wire) -> io::Result<()> {
    let account = agent.account(&Token::default());
    let _memory =
        account.try_reserve(Class::Request, REQUEST_BYTES_MAX).map_err(io::Error::other)?;
    let exchange = async {
        let call = read_values(&mut reader, &mut BytesMut::new(), 2, REQUEST_BYTES_MAX).await?;
        writer.write_all(&Box::pin(agent.answer(call, true)).await).await?;
        writer.shutdown().await
    };
    timeout(AUTO_CONFIG_TIME_MAX, exchange).await?
}

/// Arguments of `AutoConfig.InitialConfiguration`.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct ConfigRequest {
    #[prost(string, tag = "1")]
    datacenter: String,
    #[prost(string, tag = "2")]
    node: String,
    #[prost(string, tag = "4")]
    segment: String,
    #[prost(string, tag = "5")]
    jwt: String,
    #[prost(string, tag = "7")]
    signing_request: String,
    #[prost(string, tag = "8")]
    partition: String,
}

/// Decodes these arguments, which are Protocol Buffers inside a MessagePack string.
pub fn config_request(args: &mut Args<'_>) -> Read<ConfigRequest> {
    let WithUnknown::<ConfigRequest, 8> { message: request, unknown } =
        WithUnknown::decode(args.fields.0.bytes()).map_err(invalid)?;
    args.unknown = unknown;
    if !request.segment.is_empty() || !backend::is_default_tenancy(&request.partition) {
        return Err(invalid("network segments and partitions are a Consul Enterprise feature"));
    }
    Ok(request)
}

/// Executes a request, and returns its result with the roots that verify the certificate.
async fn issue<T>(
    context: &Context,
    call: AutoConfigCall<T>,
) -> Result<(T, ReadMeta, CaRoots), RequestError> {
    let (request, decode) = call.split();
    let result = decode(Box::pin(context.server.configure_client(request)).await?)?;
    let roots = operation::ca_roots().with(ReadOptions::default());
    let (meta, roots) = context.backend.send("", Token::default(), roots).await?;
    Ok((result, meta, roots))
}

/// Answers `AutoEncrypt.Sign`.
pub async fn encrypt(
    context: &Context,
    datacenter: &str,
    token: Token,
    request: String,
) -> Result<Outcome, RequestError> {
    let own = &context.settings.datacenter;
    if datacenter != own {
        return Err(invalid(format_args!(
            "the agent is in the datacenter {datacenter:?}, and this server in {own:?}"
        )));
    }
    let (issued, meta, roots) =
        issue(context, AutoConfigRequest::certificate(token, request)).await?;
    let authorities = context.tls.rpc_authorities().iter().map(|it| Value::of_text(it)).collect();
    let body = record([
        ("IssuedCert", convert(&issued, ISSUED_CERTIFICATE)),
        ("ConnectCARoots", convert(&roots, CA_ROOTS).with("Index", Value::Uint(meta.index))),
        ("ManualCARoots", Value::List(authorities)),
        ("VerifyServerHostname", Value::Bool(context.settings.verifies_server_names)),
    ]);
    Ok(Outcome::Value(body, None))
}

/// Answers `AutoConfig.InitialConfiguration`.
pub async fn configure(context: &Context, request: ConfigRequest) -> Result<Outcome, RequestError> {
    let ConfigRequest { datacenter, node, jwt, signing_request, .. } = request;
    let call = AutoConfigRequest::configuration(
        datacenter,
        node.clone(),
        Token::new(jwt),
        signing_request,
    );
    let ((issued, settings), meta, roots) = issue(context, call).await?;
    let mut response = Message::default();
    response
        .message(1, |it| put_settings(it, &settings, context).text(3, &node))
        .message(2, |it| put_roots(it, &roots).message(4, |it| it.number(1, meta.index)))
        .message(3, |it| put_certificate(it, &issued))
        .texts(4, &context.tls.rpc_authorities());
    Ok(Outcome::Value(Value::Bytes(response.0), None))
}

fn put_settings<'m>(
    out: &'m mut Message,
    given: &SharedSettings,
    context: &Context,
) -> &'m mut Message {
    let acl = &given.acl;
    let servers = Vec::from_iter(given.retry_join.iter().map(|it| String::from(*it)));
    out.text(1, &given.datacenter).text(2, &given.primary_datacenter);
    out.message(5, |it| {
        it.flag(1, acl.enabled)
            // The lifetimes of cached policies, roles and tokens, and of a disabled ACL system.
            .text(2, &acl.token_ttl)
            .text(3, &acl.token_ttl)
            .text(4, &acl.token_ttl)
            .text(9, &acl.token_ttl)
            .text(5, context.acl_resolver.settings().down_policy.as_str())
            .text(6, &acl.default_policy)
            .flag(7, context.settings.has_key_list_policy)
            .each(8, &acl.tokens.agent, |it, token| it.text(5, token.secret()))
    });
    out.message(7, |it| {
        it.texts(2, &servers).each(1, &given.encrypt, |it, key| {
            it.text(1, key)
                .flag(2, given.encrypt_verify_incoming)
                .flag(3, given.encrypt_verify_outgoing)
        })
    });
    out.message(8, |it| {
        it.flag(1, true).flag(2, given.verify_server_hostname).text(4, &given.tls_min_version)
    })
}

fn put_roots<'m>(out: &'m mut Message, given: &CaRoots) -> &'m mut Message {
    out.text(1, &given.active_root_id).text(2, &given.trust_domain).each(
        3,
        &given.roots,
        |it, root| {
            it.text(1, &root.id)
                .text(2, &root.name)
                .number(3, root.serial_number)
                .text(4, &root.signing_key_id)
                .text(5, &root.external_trust_domain)
                .time(6, &root.not_before)
                .time(7, &root.not_after)
                .text(8, &root.root_cert)
                .texts(9, root.intermediate_certs.as_deref().unwrap_or_default())
                .flag(12, root.active)
                // The time of the rotation, without which Consul 1.8 refuses the root.
                .message(13, |it| it)
                .text(14, &root.private_key_type)
                .number(15, root.private_key_bits.into())
                .indexes(16, root.create_index, root.modify_index)
        },
    )
}

fn put_certificate<'m>(out: &'m mut Message, given: &IssuedCertificate) -> &'m mut Message {
    out.text(1, &given.serial_number)
        .text(2, &given.cert_pem)
        .text(6, &given.agent)
        .text(7, &given.agent_uri)
        .time(8, &given.valid_after)
        .time(9, &given.valid_before)
        .indexes(11, given.create_index, given.modify_index)
}
