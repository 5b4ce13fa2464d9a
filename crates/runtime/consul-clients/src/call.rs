//! One call: its decoding, its way through the [`pipeline`], and its response.

use std::pin::pin;

use backend::pipeline::{
    self, Admission, AuditEntry, AuditRecord, Decoding, Entrance, Lifetime, Observation, Work,
    busy, rules,
};
use budget::limits::{DECODED_FREE_BYTES, MESSAGE_FREE_BYTES, REQUEST_BYTES_MAX};
use budget::meter::Endpoint;
use budget::{Account, Class, RequestContext, SizeLimits};
use bytes::Bytes;
use model::{ErrorReason, Token};
use server::limits::BRIEF_RESPONSE_BYTES;
use server::request::{Action, Priority, Request, RequestError, Response};
use state::consul_format::Value;

use crate::args::{self, Fields, invalid};
use crate::errors;
use crate::limits::HEADER_BYTES_MAX;
use crate::methods::{Method, Task, Translated};
use crate::reply::{Outcome, Shape};
use crate::wire::encode::Encoder;
use crate::wire::frame::{split_value, text_field};
use crate::{Agent, bootstrap, resolution};

/// Methods that every agent calls all the time, and that the audit log and traces omit.
const ROUTINE: [&str; 2] = ["Status.Ping", "Coordinate.Update"];

/// First value of a call.
#[derive(Default)]
pub struct Header {
    method: String,
    number: u64,
}

impl Header {
    /// Returns the header at the start of a call, and the bytes after it.
    pub fn split(call: &[u8]) -> Result<(Self, &[u8]), RequestError> {
        let start = split_value(&call[..call.len().min(HEADER_BYTES_MAX)]);
        let (header, _) = start.ok_or_else(|| invalid("the call has no header"))?;
        let value = args::decode(header)?;
        let (method, number) =
            (Fields(&value).name("ServiceMethod")?, Fields(&value).number("Seq")?);
        Ok((Self { method, number }, &call[header.len()..]))
    }

    /// Starts the response.
    fn begin(&self, error: &str, bytes_max: usize) -> Result<Encoder, RequestError> {
        let mut out = Encoder::new(bytes_max);
        let mut header = out.record("");
        header.field("ServiceMethod", &self.method)?;
        header.field("Seq", &self.number)?;
        header.field("Error", error)?;
        header.close()?;
        Ok(out)
    }

    /// Returns the response with an error. It has a body too.
    pub fn failure(&self, error: &RequestError) -> Bytes {
        let encoded = self.begin(&errors::text(error), usize::MAX).and_then(|mut out| {
            out.value(&Value::Nil)?;
            Ok(out.finish())
        });
        // Only a limit can make the encoding fail.
        encoded.unwrap_or_default().into()
    }
}

impl Task {
    fn work(&self, endpoint: Endpoint) -> Work {
        let brief = Work::new(endpoint, Lifetime::Brief);
        match self {
            Self::Send(action, _) => Work { endpoint, ..Work::of(action) },
            Self::Resolve(options, _) if options.min_index > 0 => {
                Work::new(endpoint, Lifetime::Blocking)
            }
            Self::Ping | Self::Resolve(..) => Work { priority: Priority::System, ..brief },
            Self::Deregister(_) | Self::Keyring(_) | Self::AutoEncrypt(_) | Self::AutoConfig(_) => {
                brief
            }
        }
    }

    fn writes(&self) -> bool {
        !matches!(self, Self::Send(Action::Read(..), _) | Self::Ping | Self::Resolve(..))
    }
}

/// Call that is being answered.
struct Call<'a> {
    agent: &'a Agent,
    header: Header,
    method: &'static Method,
    token: Token,
    account: Account,
}

impl Agent {
    /// Returns the response to a call. `is_bootstrap` is true if the agent has no certificate.
    pub async fn answer(&self, call: Bytes, is_bootstrap: bool) -> Bytes {
        // A server that stops waits until the response is on its way.
        let tracked = self.calls.token();
        let (header, arguments) = match Header::split(&call) {
            Ok((header, arguments)) => (header, call.slice_ref(arguments)),
            Err(error) => return Header::default().failure(&error),
        };
        drop(call);
        let method = match Method::find(&header.method) {
            _ if self.draining.is_cancelled() => return header.failure(&errors::stopping()),
            Some(method) if method.is_bootstrap == is_bootstrap => method,
            _ if is_bootstrap => return header.failure(&server::acl::denied()),
            // Only old servers ask this, while they leave. They are no agents to replace.
            _ if header.method == "Status.RaftStats" => {
                return header.failure(&server::acl::denied());
            }
            _ => return header.failure(&self.refuse_method(&header.method)),
        };
        let token = Token::new(text_field(&arguments, "Token").unwrap_or_default());
        let account = self.account(&token);
        let call = Call { agent: self, header, method, token, account };
        let response = call.respond(arguments).await;
        let response = response.map_err(|error| errors::of_method(method.name, error));
        budget::attach(response.unwrap_or_else(|error| call.header.failure(&error)), tracked)
    }

    /// Records the start of a call or stream in the audit log.
    pub async fn audit(&self, method: &str, token: &Token) -> Option<Box<AuditRecord>> {
        let log = self.context.audit.as_ref().filter(|_| !ROUTINE.contains(&method));
        let describe = || {
            let (path, client) = (method.to_owned(), Some(self.address));
            (token.clone(), AuditEntry { method: "RPC", path, client, ..AuditEntry::default() })
        };
        AuditRecord::begin(log, &self.context.acl_resolver, describe).await
    }

    /// Starts the records of a call or stream.
    pub fn observe(
        &self,
        account: &Account,
        work: &Work,
        audit: Option<Box<AuditRecord>>,
    ) -> Observation<'_> {
        let entrance = Entrance::ConsulClient { is_routine: ROUTINE.contains(&work.endpoint.1) };
        let controller = self.context.backend.admission();
        Observation::begin(controller, entrance, account.flow().clone(), work, audit)
    }

    /// Returns the context of this agent's requests.
    pub fn request_context(&self) -> RequestContext {
        RequestContext { source: self.source(), ..RequestContext::default() }
    }

    /// Returns the name of a datacenter, unless it is this one.
    pub fn elsewhere<'a>(&self, datacenter: &'a str) -> Option<&'a str> {
        (!["", &self.context.settings.datacenter].contains(&datacenter)).then_some(datacenter)
    }

    /// Counts a call that is not served, and returns its error.
    pub fn refuse_method(&self, method: &str) -> RequestError {
        // The caller chooses the name, so only a few can be labels.
        const SERVICES: [&str; 8] = [
            "ACL",
            "Catalog",
            "ConfigEntry",
            "ConnectCA",
            "DiscoveryChain",
            "Intention",
            "Internal",
            "Operator",
        ];
        let service = method.split('.').next().filter(|it| SERVICES.contains(it));
        telemetry::count("rpc.refused_method", &[("service", service.unwrap_or("other"))]);
        let method = model::valid::shown(method);
        let name = self.context.server.note_refused_method(self.address, &method);
        let agent = name.map_or_else(|| format!("at {}", self.address), |name| name.to_string());
        let text = format!(
            "the servers run Concord, which does not serve {method} to agents of Consul: replace the \
             agent {agent} with Concord, or send this request to a server"
        );
        RequestError::failed(text).with_reason(ErrorReason::Unsupported)
    }
}

impl Call<'_> {
    async fn respond(&self, arguments: Bytes) -> Result<Bytes, RequestError> {
        let (agent, endpoint) = (self.agent, Endpoint("RPC", self.method.name));
        let audit = agent.audit(self.method.name, &self.token).await;
        let decoded = self.decode(arguments).await;
        let (decoding, Translated { datacenter, task, audited, .. }) = match decoded {
            Ok(decoded) => decoded,
            Err(error) => {
                let work = Work::new(endpoint, Lifetime::Brief);
                let outcome = pipeline::Outcome::of(Some(&error));
                agent.observe(&self.account, &work, audit).end(outcome, &[]);
                return Err(error);
            }
        };
        let (work, writes) = (task.work(endpoint), task.writes());
        let observation = agent.observe(&self.account, &work, audit);
        let served = pin!(async {
            let admission = Admission::new(&self.account, &work, decoding).await?;
            let executed = pin!(self.execute(datacenter, task));
            let outcome = tokio::select! {
                biased;
                outcome = admission.unless_shed(executed) => outcome?,
                () = agent.draining.cancelled(), if !writes => return Err(errors::stopping()),
            };
            self.encode(&outcome, admission)
                .map_err(|error| if writes { RequestError::lost_response() } else { error })
        });
        let response = observation.run(agent.request_context(), served).await;
        // A caller may have sent a secret in place of an accessor ID.
        let is_hidden = response.is_err() && self.method.name.starts_with("ACL.Token");
        observation.end(
            pipeline::Outcome::of(response.as_ref().err()),
            if is_hidden { &[] } else { &audited },
        );
        response
    }

    /// Translates the arguments when there is memory for them.
    async fn decode(&self, arguments: Bytes) -> Result<(Decoding, Translated), RequestError> {
        let context = &*self.agent.context;
        let bytes = rpc::message::decoded_bytes(&arguments);
        // The token comes late in a call, so the call was read without it.
        let waiting = (bytes > DECODED_FREE_BYTES)
            .then(|| self.account.try_reserve(Class::Request, arguments.len()))
            .transpose()
            .map_err(busy)?;
        if waiting.is_some()
            && (arguments.len() > REQUEST_BYTES_MAX || !rpc::message::is_small(&arguments))
        {
            let datacenter = text_field(&arguments, "Datacenter").unwrap_or_default();
            let (token, elsewhere) = (self.token.clone(), self.agent.elsewhere(datacenter));
            Box::pin(pipeline::authenticate_large(&context.acl_resolver, token, elsewhere)).await?;
        }
        let decoding = Decoding::admit(&self.account, bytes).await?;
        let translated =
            self.method.translate(&arguments, &context.settings, context.audit.is_some())?;
        self.agent.report_unknown(self.method.name, &translated.unknown);
        Ok((decoding, translated))
    }

    async fn execute(&self, datacenter: String, task: Task) -> Result<Outcome, RequestError> {
        let (context, token) = (&*self.agent.context, self.token.clone());
        match task {
            Task::Send(action, shape) => {
                if let Action::Read(_, query) = &action {
                    let elsewhere = self.agent.elsewhere(&datacenter);
                    rules::check_query(&context.acl_resolver, &token, elsewhere, query).await?;
                }
                let response = context.backend.call(Request { datacenter, token, action }).await?;
                Ok(Outcome::Response(shape, response))
            }
            Task::Ping => Ok(Outcome::Value(Value::Nil, None)),
            Task::Deregister(given) => {
                let removal = rules::deregister(&context.backend, &datacenter, &token, given);
                Ok(Outcome::Response(Shape::Done, Response::Written(Box::pin(removal).await?)))
            }
            Task::Resolve(options, wanted) => {
                Box::pin(resolution::answer(self.agent, &datacenter, token, options, wanted)).await
            }
            Task::Keyring(call) => Box::pin(call.execute(context, token)).await,
            Task::AutoEncrypt(request) => {
                Box::pin(bootstrap::encrypt(context, &datacenter, token, request)).await
            }
            Task::AutoConfig(request) => Box::pin(bootstrap::configure(context, request)).await,
        }
    }

    /// Returns the response, which counts for the caller until it is sent.
    fn encode(&self, outcome: &Outcome, admission: Admission) -> Result<Bytes, RequestError> {
        let within = |bytes_max| {
            let mut out = self.header.begin("", bytes_max)?;
            outcome.encode(&mut out, &self.agent.context)?;
            Ok::<_, RequestError>(out.finish())
        };
        let bytes_max = SizeLimits::get().response_bytes_max;
        let mut bytes = match within(BRIEF_RESPONSE_BYTES.min(bytes_max)) {
            Err(error) if error.reason == ErrorReason::ResponseTooLarge => {
                self.account.run_expensive_now(|| within(bytes_max))?
            }
            brief => brief?,
        };
        if bytes.len() > MESSAGE_FREE_BYTES {
            // The budget counts the length.
            bytes.shrink_to_fit();
            return self.account.pin_response(bytes.into()).map_err(busy);
        }
        Ok(admission.into_response(self.account.flow()).attach(bytes.into()))
    }
}
