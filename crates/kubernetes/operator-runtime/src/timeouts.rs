//! Timeouts for the requests to the API server, for which kube-rs has none.

use std::sync::Arc;
use std::time::Duration;

use futures::stream;
use http::Request;
use http_body_util::{BodyExt as _, StreamBody};
use kube::Client;
use kube::client::Body;

use crate::metrics::Metrics;

/// Time for which a response may send nothing. An admission webhook can take 30 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(35);

/// Returns a client whose requests fail, and are counted, when their responses stall. A watch is
/// silent while nothing changes, so only its start has this limit; the watcher limits the rest.
#[must_use]
pub fn client(inner: Client, metrics: Arc<Metrics>) -> Client {
    let namespace = inner.default_namespace().to_owned();
    let send = move |request: Request<Body>| {
        let (inner, metrics) = (inner.clone(), Arc::clone(&metrics));
        async move {
            let mut pairs = request.uri().query().unwrap_or_default().split('&');
            let limit =
                if pairs.any(|it| it == "watch=true") { Duration::MAX } else { SILENCE_MAX };
            let response = within(SILENCE_MAX, &metrics, inner.send(request)).await??;
            Ok::<_, kube::Error>(response.map(|body| {
                let next = move |(mut body, metrics): (Body, Arc<Metrics>)| async move {
                    let frame = within(limit, &metrics, body.frame()).await?.transpose()?;
                    Ok::<_, kube::Error>(frame.map(|frame| (frame, (body, metrics))))
                };
                StreamBody::new(stream::try_unfold((body, metrics), next)).boxed_unsync()
            }))
        }
    };
    Client::new(tower::service_fn(send), namespace)
}

async fn within<T>(
    limit: Duration,
    metrics: &Metrics,
    step: impl Future<Output = T>,
) -> kube::Result<T> {
    tokio::time::timeout(limit, step).await.map_err(|_| {
        metrics.request_timeout();
        let seconds = limit.as_secs();
        kube::Error::Service(
            format!("the API server has sent nothing for {seconds} seconds").into(),
        )
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::StreamExt as _;
    use http::Response;
    use hyper::body::Frame;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_ends_when_it_stalls_and_not_when_it_is_long() {
        // The path has the delay of the head and of each of ten bytes, in seconds.
        let server = tower::service_fn(async |request: Request<Body>| {
            let mut delays = request.uri().path().split('/').filter_map(|it| it.parse().ok());
            let [head, byte] = [(); 2].map(|()| Duration::from_secs(delays.next().unwrap()));
            sleep(head).await;
            let bytes = stream::iter(0..10).then(move |_| async move {
                sleep(byte).await;
                Ok::<_, kube::Error>(Frame::data(Bytes::from_static(b"x")))
            });
            Ok::<_, kube::Error>(Response::new(StreamBody::new(bytes)))
        });
        let metrics = Arc::new(Metrics::default());
        let client = client(Client::new(server, "default"), Arc::clone(&metrics));
        for (path, succeeds) in [
            ("/30/30", true),
            ("/40/0", false),
            ("/0/40", false),
            ("/0/40?watch=true", true),
            ("/40/0?watch=true", false),
        ] {
            let request = Request::get(path).body(Vec::new()).unwrap();
            assert_eq!(client.request_text(request).await.is_ok(), succeeds, "{path}");
        }
        assert!(metrics.text().contains("concord_operator_request_timeouts_total 3\n"));
    }
}
