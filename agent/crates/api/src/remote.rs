//! The API over TCP, for clients with a certificate.
//!
//! ```text
//! docker --tlsverify ══ TLS, both sides have certificates ══► here ── socket pair ──► API
//! ```

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::io::{Interest, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use wharfie_api_types::x::audit::{ANONYMOUS, Attempt, AuditResult};
use wharfie_sys::listener::{self, ConnectionPermit, ConnectionPermits, PermitLimits};
use wharfie_sys::tls_files::RemoteAddress;
use wharfie_sys::{certificate, host_network, tasks};

use crate::caller::Caller;
use crate::server_tls::ServerTls;
use crate::{Context, server};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Limit on connections whose client has not presented a certificate yet.
const HANDSHAKE_LIMITS: PermitLimits = PermitLimits::shared(256);
/// Idle time before the first keepalive probe, and the interval between probes, in seconds.
const KEEPALIVE: u32 = 15;

/// A bound TCP listener.
pub struct RemoteListener {
    listener: TcpListener,
    tls: ServerTls,
}

/// Binds the address, and checks the files.
///
/// # Errors
///
/// Fails if the address is in use, or if the files cannot be used.
pub async fn bind(remote: &RemoteAddress) -> io::Result<RemoteListener> {
    let files = remote.files.clone();
    let tls = ServerTls::open(Box::new(move || files.server()))?;
    let listener = host_network::run(TcpListener::bind(remote.address.clone())).await?;
    Ok(RemoteListener { listener, tls })
}

/// Serves clients with a certificate until shutdown, then gives open connections a short grace period.
pub(super) async fn serve(
    context: Arc<Context>,
    RemoteListener { listener, tls }: RemoteListener,
    shutdown: CancellationToken,
) {
    let tls = Arc::new(tls);
    let handshakes = ConnectionPermits::new(HANDSHAKE_LIMITS);
    // Nothing is sent: the channel closes with the last connection.
    let (open_tx, mut open_rx) = mpsc::channel::<()>(1);
    let serving = listener::serve(&listener, &handshakes, |stream, client, permit| {
        let (context, tls) = (context.clone(), tls.clone());
        let (open_tx, shutdown) = (open_tx.clone(), shutdown.clone());
        async move {
            let _open_tx = open_tx;
            if let Err(error) = pass_on(context, (stream, client), permit, &tls, shutdown).await {
                tracing::info!(%client, %error, "remote client connection failed");
            }
        }
        .boxed()
    });
    shutdown.run_until_cancelled(serving).await;
    drop(open_tx);
    let _ = timeout(server::SHUTDOWN_GRACE, open_rx.recv()).await;
}

async fn pass_on(
    context: Arc<Context>,
    (stream, address): (TcpStream, SocketAddr),
    handshake_permit: ConnectionPermit,
    tls: &ServerTls,
    shutdown: CancellationToken,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    setsockopt(&stream, sockopt::KeepAlive, &true)?;
    setsockopt(&stream, sockopt::TcpKeepIdle, &KEEPALIVE)?;
    setsockopt(&stream, sockopt::TcpKeepInterval, &KEEPALIVE)?;
    let stream = stream.into_std()?;
    let watched = TcpStream::from_std(stream.try_clone()?)?;
    let stream = TcpStream::from_std(stream)?;
    let acceptor = TlsAcceptor::from(tls.config());
    let origin = format!("tls {}", address.ip().to_canonical());
    let accepted = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await?;
    let mut client = accepted.inspect_err(|error| {
        // Other errors come from health checks and port scans, which just disconnect.
        if error.kind() == io::ErrorKind::InvalidData {
            let attempt = Attempt::new(ANONYMOUS, &origin, "api.connect");
            (context.audit.recorder()).record(attempt.ended(AuditResult::Refused));
        }
    })?;
    drop(handshake_permit);
    let chain = client.get_ref().1.peer_certificates().unwrap_or_default();
    let subject = chain.first().and_then(|it| certificate::subject_name(it));
    let name = format!("certificate {}", subject.as_deref().unwrap_or("unknown"));
    let caller = Some(Caller::administrator(name, origin));
    let (mut api, served) = UnixStream::pair()?;
    tasks::spawn(server::serve_connection(context, served, caller, shutdown));
    tokio::select! {
        // Clients can disconnect at any time.
        _ = copy_bidirectional(&mut client, &mut api) => {}
        // A client that has closed its input may still be reading, or may be gone.
        _ = watched.ready(Interest::ERROR) => {}
    }
    Ok(())
}
