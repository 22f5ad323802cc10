//! The HTTP ports of this process. Each has the metrics and health checks of one node, and the API
//! and console of the whole process. They run on the process's runtime, and outlive their nodes.

pub mod access;
mod api;
mod audit;
mod pages;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::map_response;
use axum::response::Response;
use axum::routing::get;
use config::{BrokerConfig, HostPort};
use futures_util::future::BoxFuture;
use net::task;
use net::{AcceptLimits, Accepted, BoundListener, BoundSocket, HttpLimits, Stream, TlsContext};
use protocol::ids::NodeId;
use tokio_util::sync::{CancellationToken, DropGuard};
use utoipa::openapi::OpenApi;

use crate::host::security::http_tls;
use crate::limits::descriptors::NodeDescriptors;
use crate::limits::memory::NodeMemory;
use crate::limits::pending_logins::PendingLogins;
use crate::node::StopScope;
use crate::process::chaos::Chaos;
use crate::process::cluster;
use crate::runtime::clock::Clock;
use crate::runtime::login_threads::{self, LoggedIn, LoginThreads, PeerKind};
use access::HttpCaller;
pub use api::ErrorResponse;

/// Connections per port at a time; further ones wait.
const CONNECTIONS_MAX: usize = 384;

/// A body is read before its sender is known, so a server accepts only small ones.
const BODY_BYTES_MAX: usize = 16 << 10;

/// A development cluster also accepts the command `produce`, with its records.
const DEV_BODY_BYTES_MAX: usize = 2 << 20;

/// Enough for a browser on a busy machine. A full port displaces silent clients sooner.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// On every response. A page may load only what this port serves, may not turn text into markup,
/// and cannot be framed.
const SECURITY_HEADERS: [(HeaderName, &str); 5] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src \
         'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'",
    ),
    (header::X_FRAME_OPTIONS, "DENY"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
];

/// Builds the routes of the console, at a port's first request. They come from outside this crate,
/// because they share the code of the command-line tools.
pub type BuildConsole = Arc<dyn Fn(&Chaos) -> ConsoleRoutes + Send + Sync>;

/// The routes of the console, without any access check.
#[derive(Debug)]
pub struct ConsoleRoutes {
    /// The page and its files, which anyone may read.
    pub assets: Router,
    /// Relative to `/api`.
    pub api: Router,
    /// Like `api`, but also open to `console.readonly.token`: no records, and no changes.
    pub viewer_api: Router,
    /// Like `api`, but for the test libraries: it is open to whoever may use chaos.
    pub test_api: Router,
    /// Describes all three.
    pub document: fn() -> OpenApi,
}

/// Keeps the ports open until it is dropped.
#[derive(Debug, Default)]
pub(crate) struct HttpPorts(Vec<DropGuard>);

impl HttpPorts {
    /// Opens the `http.listener` of each node that has one.
    ///
    /// # Errors
    /// A port cannot be bound, or its stores are unusable. The nodes are stopped then.
    pub fn open(
        chaos: &Chaos,
        console: Option<BuildConsole>,
    ) -> BoxFuture<'_, Result<HttpPorts, cluster::Error>> {
        // Boxed, or each crate that awaits it would compile the HTTP server.
        Box::pin(async move {
            let cluster = chaos.cluster();
            let mut ports = HttpPorts::default();
            for node in cluster.members().values() {
                let Some(address) = &node.config.http_listener else { continue };
                match open_port(chaos.clone(), console.clone(), &node.config, address).await {
                    Ok(port) => ports.0.push(port),
                    Err(error) => {
                        cluster.stop_nodes(&cluster.node_ids(), StopScope::Cluster).await;
                        return Err(cluster::Error::Failed(error.to_string()));
                    }
                }
            }
            Ok(ports)
        })
    }
}

pub(super) async fn open_port(
    chaos: Chaos,
    console: Option<BuildConsole>,
    config: &Arc<BrokerConfig>,
    address: &HostPort,
) -> Result<DropGuard, Box<dyn std::error::Error + Send + Sync>> {
    let tls = http_tls(config).await?;
    let scheme = if tls.is_some() { "https" } else { "http" };
    let node = NodeId(config.node_id);
    let config = Arc::clone(config);
    let socket = BoundSocket::bind(&address.host, address.port).await?;
    let listener = socket.listen(config.network.listen_backlog)?;
    chaos.cluster().neighbours().ports.set_http(node, scheme, socket.local_addr());
    let descriptors = NodeDescriptors::of(chaos.cluster().memory.for_node());
    let body_bytes_max = if chaos.has_controls() { DEV_BODY_BYTES_MAX } else { BODY_BYTES_MAX };
    let router = LazyLock::new(move || routes(chaos, console, config));
    let too_large = |message: &str| serde_json::json!({"kind": "invalid", "message": message});
    let limits = HttpLimits { body_bytes_max, too_large, keep_alive: None };
    Ok(serve(listener, tls, limits, descriptors, Box::new(move || router.clone())))
}

/// Serves the routes of a service on a port of its own, until the guard is dropped. When the port
/// is full, a new connection displaces an older one, so idle clients cannot keep others out.
pub fn serve_routes(
    listener: BoundListener,
    tls: Option<TlsContext>,
    limits: HttpLimits,
    routes: Router,
) -> DropGuard {
    let router = routes.layer(map_response(add_security_headers));
    // A process has one such port, so it gets the shares of all nodes.
    let descriptors = NodeDescriptors::of(NodeMemory::default());
    serve(listener, tls, limits, descriptors, Box::new(move || router.clone()))
}

fn serve(
    listener: BoundListener,
    tls: Option<TlsContext>,
    limits: HttpLimits,
    descriptors: NodeDescriptors,
    router: Box<dyn Fn() -> Router + Send + Sync>,
) -> DropGuard {
    let closed = CancellationToken::new();
    let guard = closed.clone().drop_guard();
    let sockets = descriptors.http_sockets();
    // Connections that have passed no access check leave a third of the port to the others.
    let pending = PendingLogins::new(sockets.min(CONNECTIONS_MAX) * 2 / 3);
    let port = Arc::new(Port { tls, threads: Arc::default(), pending, limits });
    listener.serve(AcceptLimits::new(CONNECTIONS_MAX, sockets), closed.clone(), move |accepted| {
        let serving = Arc::clone(&port).serve(accepted, router());
        task::spawn(closed.clone().run_until_cancelled_owned(serving));
    });
    guard
}

/// The state shared by the connections of a port.
struct Port {
    tls: Option<TlsContext>,
    threads: Arc<LoginThreads>,
    pending: PendingLogins,
    limits: HttpLimits,
}

impl Port {
    /// Until a connection has passed an access check, it may be closed to make room for others.
    async fn serve(self: Arc<Self>, accepted: Accepted, router: Router) {
        let Accepted { stream, peer, permit: _permit } = accepted;
        let address = peer.ip().to_canonical();
        let admitted = CancellationToken::new();
        let name = Arc::from("HTTP");
        let clock = Clock::System;
        let evicted = self.pending.until_evicted(&name, address, &clock);
        let caller = HttpCaller { address, admitted: admitted.clone() };
        tokio::select! {
            biased;
            () = Box::pin(self.respond(stream, router, caller)) => {}
            Some(()) = admitted.run_until_cancelled(evicted) => {}
        }
    }

    async fn respond(&self, stream: impl Stream + 'static, router: Router, caller: HttpCaller) {
        let limits = self.limits;
        let Some(tls) = self.tls.clone() else {
            return net::serve_http(stream, router, caller, limits).await;
        };
        let address = caller.address;
        let connection = Box::pin(async move {
            match Box::pin(tls.accept(stream, HANDSHAKE_TIMEOUT)).await {
                Ok((stream, _)) => {
                    login_threads::leave(PeerKind::Client).await;
                    net::serve_http(stream, router, caller, limits).await;
                }
                Err(error) => tracing::debug!(%error, "an HTTPS handshake failed"),
            }
        });
        if let Some(LoggedIn { rest, .. }) =
            Arc::clone(&self.threads).run(address, connection).await
        {
            rest.await;
        }
    }
}

fn routes(chaos: Chaos, console: Option<BuildConsole>, config: Arc<BrokerConfig>) -> Router {
    let console = console.map(|build| build(&chaos));
    let assets = match &console {
        Some(console) if config.console.enable => console.assets.clone(),
        Some(_) => {
            let off = (StatusCode::NOT_FOUND, format!("{}\n", access::CONSOLE_IS_OFF));
            Router::new().route("/", get(move || std::future::ready(off.clone())))
        }
        None => Router::new(),
    };
    pages::routes(chaos.cluster().clone(), Arc::clone(&config))
        .merge(assets)
        .nest("/api", api::routes(chaos, console, &config))
        .layer(map_response(add_security_headers))
}

async fn add_security_headers(mut response: Response) -> Response {
    for (name, value) in SECURITY_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
