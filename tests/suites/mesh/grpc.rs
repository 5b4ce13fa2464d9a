//! A gRPC server for the calls of Envoy to other programs.

use std::net::{SocketAddr, TcpListener};

/// Returns a field of protobuf with bytes.
pub(crate) fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    assert!(bytes.len() < 1 << 14, "the length has two bytes");
    [&[number << 3 | 2, bytes.len() as u8 | 0x80, (bytes.len() >> 7) as u8], bytes].concat()
}

/// Answers each call with one message, until the test ends.
pub(crate) fn serve(address: SocketAddr, message: Vec<u8>) {
    let listener = TcpListener::bind(address).expect("a free port");
    listener.set_nonblocking(true).expect("a socket");
    let frame = [vec![0], (message.len() as u32).to_be_bytes().to_vec(), message].concat();
    let accept = async move {
        let listener = tokio::net::TcpListener::from_std(listener).expect("a socket");
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(answer(stream, frame.clone()));
        }
    };
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    std::thread::spawn(move || runtime.block_on(accept));
}

async fn answer(stream: tokio::net::TcpStream, frame: Vec<u8>) -> Result<(), h2::Error> {
    let mut connection = h2::server::handshake(stream).await?;
    // Envoy may still send a request when it gets the response.
    let mut requests = Vec::new();
    while let Some((request, mut responder)) = connection.accept().await.transpose()? {
        let head = http::Response::builder()
            .header("content-type", "application/grpc")
            .body(())
            .expect("a response");
        let mut body = responder.send_response(head, false)?;
        body.send_data(frame.clone().into(), false)?;
        body.send_trailers(
            [(http::HeaderName::from_static("grpc-status"), 0.into())].into_iter().collect(),
        )?;
        requests.push(request);
    }
    Ok(())
}
