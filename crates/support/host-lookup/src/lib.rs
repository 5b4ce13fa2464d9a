//! Resolves host names for all parts of the agent, from `/etc/hosts` and DNS. Start reading at
//! [`resolve_blocking`].
//!
//! The C library does this, unless `/etc/nsswitch.conf` names a plug-in such as `myhostname`. The
//! released programs are linked statically, and can crash when the C library loads a plug-in. On
//! those systems, `hickory-resolver` takes its place, and plug-ins are ignored.
//!
//! Nothing is cached: the files can change while the agent runs, and names often belong to
//! short-lived containers.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::{fs, io, thread};

use hickory_resolver::TokioResolver;
use hickory_resolver::config::{LookupIpStrategy, ResolveHosts};
use hickory_resolver::proto::rr::Name;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, oneshot};

/// Permits for the threads of concurrent lookups.
static THREADS: Semaphore = Semaphore::const_new(512);

/// Returns the addresses of a host name or IP address, at least one.
///
/// # Errors
/// Fails if the name has no address, or no name server responds.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let permit = THREADS.acquire().await.map_err(io::Error::other)?;
    let (host, (sender, receiver)) = (host.to_owned(), oneshot::channel());
    // Tokio waits for its own blocking threads, so a silent name server would delay the shutdown.
    thread::Builder::new().spawn(move || {
        // The caller may have given up.
        let _ = sender.send(resolve_blocking(&host, port));
        drop(permit);
    })?;
    receiver.await.map_err(io::Error::other)?
}

/// Like [`resolve`], for `host:port` or `[ipv6]:port`.
///
/// # Errors
/// Also fails if the port is missing or invalid.
pub async fn resolve_address(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let invalid = || io::Error::new(io::ErrorKind::InvalidInput, "the address has no valid port");
    let (host, port) = parts.ok_or_else(invalid)?;
    resolve(host, port).await
}

/// Connects to the first address of `host:port` that accepts the connection.
///
/// # Errors
/// Returns the error of the lookup, or of the last address.
pub async fn connect<A: AsRef<str>>(address: A) -> io::Result<TcpStream> {
    let addresses = resolve_address(address.as_ref()).await?;
    TcpStream::connect(&addresses[..]).await
}

/// Like [`resolve`], but blocks this thread.
///
/// # Errors
/// See [`resolve`].
pub fn resolve_blocking(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    // The C library looks nothing up for an IP address, which may have a zone: `fe80::1%eth0`.
    let is_ip = host.parse::<IpAddr>().is_ok()
        || host.split_once('%').is_some_and(|(ip, _)| ip.parse::<std::net::Ipv6Addr>().is_ok());
    if is_ip || !has_plugins(&read("/etc/nsswitch.conf")?) {
        return Ok((host, port).to_socket_addrs()?.collect());
    }
    let mut found = in_hosts_file(&read("/etc/hosts")?, host);
    if found.is_empty() {
        // The lookup needs a runtime, and this thread may already belong to one.
        found = thread::scope(|scope| {
            let lookup = thread::Builder::new().spawn_scoped(scope, || in_dns(host))?;
            lookup.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
    }
    if found.is_empty() {
        return Err(io::Error::other("no such host"));
    }
    Ok(found.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
}

/// Reads a file of the system. As for the C library, a missing or forbidden file is empty.
fn read(path: &str) -> io::Result<String> {
    use io::ErrorKind::{NotFound, PermissionDenied};
    match fs::read(path) {
        Err(error) if matches!(error.kind(), NotFound | PermissionDenied) => Ok(String::new()),
        bytes => Ok(String::from_utf8_lossy(&bytes?).into_owned()),
    }
}

fn lines_without_comments(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(|line| line.split('#').next())
}

/// Returns whether `nsswitch.conf` has more for host names than the sources built into the C library.
fn has_plugins(nsswitch: &str) -> bool {
    lines_without_comments(nsswitch)
        .filter_map(|line| line.split_once(':').filter(|(database, _)| database.trim() == "hosts"))
        .flat_map(|(_, sources)| sources.split_whitespace())
        .any(|source| !matches!(source, "files" | "dns"))
}

/// Returns the addresses of a name in a hosts file. `hickory-resolver` would also wait for DNS if
/// the file lacks one version of IP.
fn in_hosts_file(text: &str, host: &str) -> Vec<IpAddr> {
    let address = |line: &str| {
        let mut words = line.split_whitespace();
        let ip = words.next()?.parse().ok()?;
        words.any(|name| name.eq_ignore_ascii_case(host.trim_end_matches('.'))).then_some(ip)
    };
    lines_without_comments(text).filter_map(address).collect()
}

/// Asks the name servers of `/etc/resolv.conf`.
fn in_dns(host: &str) -> io::Result<Vec<IpAddr>> {
    // The default parser rejects underscores, which Docker Compose puts into names.
    let name = Name::from_str_relaxed(host).map_err(io::Error::other)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut builder = TokioResolver::builder_tokio().map_err(io::Error::other)?;
        let options = builder.options_mut();
        options.cache_size = 0;
        options.use_hosts_file = ResolveHosts::Never;
        options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
        let resolver = builder.build().map_err(io::Error::other)?;
        let found = resolver.lookup_ip(name).await.map_err(io::Error::other)?;
        Ok(found.iter().collect())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_sources_of_host_names_are_plugins() {
        assert!(!has_plugins("passwd: files systemd\nhosts:\tfiles dns # mdns4\n"));
        assert!(has_plugins("hosts: files myhostname resolve [!UNAVAIL=return] dns"));
    }

    #[test]
    fn a_hosts_file_has_aliases_and_comments() {
        let text = "10.0.0.1 a Server_1\n10.0.0.2 b # server_1\n::1\tserver_1\n";
        let found = in_hosts_file(text, "server_1.");
        assert_eq!(Vec::from_iter(found.iter().map(ToString::to_string)), ["10.0.0.1", "::1"]);
    }
}
