//! Tests of SASL logins: against a peer that follows a script, with a token endpoint, and over
//! time.

use std::sync::atomic::{AtomicUsize, Ordering};

use config::{OAuthConfig, Secret, SourceSecurity};
use protocol::api::{ApiKey, Request};
use protocol::backoff::Backoff;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::net::TcpListener;

use super::*;
use crate::client::{Client, ClientOptions};
use crate::connection::tests::{Peer, echo, name_of, request};
use crate::reconnecting::Reconnecting;
use crate::stream::TcpConnector;

const SECOND: Duration = Duration::from_secs(1);
const SERVED: &[(ApiKey, i16, i16)] = &[
    (ApiKey::ApiVersions, 0, 4),
    (ApiKey::DescribeCluster, 0, 1),
    (ApiKey::SaslHandshake, 0, 1),
    (ApiKey::SaslAuthenticate, 0, 2),
];

fn credentials() -> Credentials {
    Credentials { username: "alice".to_owned(), password: Secret::new("hunter2") }
}

/// Accepts the mechanism and gives these responses, one per message. Returns the messages.
async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    peer: &mut Peer<S>,
    responses: Vec<SaslAuthenticateResponse>,
) -> Vec<Bytes> {
    let (header, handshake) = peer.read().await.unwrap();
    assert!(matches!(handshake, Request::SaslHandshake(_)), "{handshake:?}");
    peer.respond(&header, SaslHandshakeResponse::default()).await;
    let mut messages = Vec::new();
    for response in responses {
        let (header, request) = peer.read().await.unwrap();
        let Request::SaslAuthenticate(request) = request else { panic!("{request:?}") };
        messages.push(request.auth_bytes);
        peer.respond(&header, response).await;
    }
    messages
}

fn accepted(session_lifetime_ms: i64) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse { session_lifetime_ms, ..SaslAuthenticateResponse::default() }
}

fn says(message: &str) -> SaslAuthenticateResponse {
    let auth_bytes = message.to_owned().into();
    SaslAuthenticateResponse { auth_bytes, ..SaslAuthenticateResponse::default() }
}

fn refused() -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: ErrorCode::SaslAuthenticationFailed.code(),
        error_message: Some("Invalid username or password.".to_owned()),
        ..SaslAuthenticateResponse::default()
    }
}

/// Opens a connection to a peer that gives these responses.
async fn open(
    sasl: &Arc<Sasl>,
    responses: Vec<SaslAuthenticateResponse>,
) -> (Result<Connection, Error>, Peer<DuplexStream>, Vec<Bytes>) {
    let (near, far) = tokio::io::duplex(64 * 1024);
    let mut peer = Peer::new(far);
    let options = ConnectionOptions { sasl: Some(sasl.clone()), ..ConnectionOptions::default() };
    let opening = Connection::open(near, "source:1", &options);
    let serving = async {
        peer.shake_hands(SERVED).await;
        serve(&mut peer, responses).await
    };
    let (connection, messages) = tokio::join!(opening, serving);
    (connection, peer, messages)
}

fn sasl(config: SaslConfig) -> Arc<Sasl> {
    Arc::new(Sasl::new(config, TcpConnector::shared()))
}

#[tokio::test]
async fn plain_sends_user_and_password() {
    let sasl = sasl(SaslConfig::Plain(credentials()));
    assert!(!format!("{sasl:?}").contains("hunter2"));
    let (connection, _peer, messages) = open(&sasl, vec![accepted(0)]).await;
    assert!(connection.is_ok());
    assert_eq!(messages, ["\0alice\0hunter2"]);
}

#[tokio::test]
async fn login_error_names_mechanism_and_user_but_no_secret() {
    for config in [SaslConfig::Plain(credentials()), SaslConfig::ScramSha512(credentials())] {
        let (connection, ..) = open(&sasl(config), vec![refused()]).await;
        let error = connection.unwrap_err();
        assert!(matches!(error, Error::NotAuthenticated { .. }), "{error:?}");
        let text = error.to_string();
        assert!(text.contains("as user alice: it refused the user (Invalid username"), "{text}");
        assert!(text.contains("PLAIN") || text.contains("SCRAM-SHA-512"), "{text}");
        assert!(!text.contains("hunter2") && !text.contains(".)"), "{text}");
    }
}

#[tokio::test]
async fn refused_login_is_not_retried_immediately() {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let accepted = Arc::new(AtomicUsize::new(0));
    let count = accepted.clone();
    tokio::spawn(async move {
        loop {
            let mut peer = Peer::new(listener.accept().await.unwrap().0);
            count.fetch_add(1, Ordering::SeqCst);
            peer.shake_hands(SERVED).await;
            serve(&mut peer, vec![refused()]).await;
        }
    });
    let security = SourceSecurity { tls: None, sasl: Some(SaslConfig::Plain(credentials())) };
    let client = Client::new(ClientOptions::new(vec![address], "test", 1).secured(&security));
    for _ in 0..3 {
        let error = client.refresh(SECOND).await.unwrap_err();
        assert!(matches!(error, Error::NotAuthenticated { .. }), "{error:?}");
    }
    assert_eq!(accepted.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn login_above_the_rate_is_tried_again() {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let error_message = Some("[c0ffee]: Too many connects".to_owned());
    let responses = [SaslAuthenticateResponse { error_message, ..refused() }, accepted(0)];
    let serving = tokio::spawn(async move {
        let mut peers = Vec::new();
        for response in responses {
            let mut peer = Peer::new(listener.accept().await.unwrap().0);
            peer.shake_hands(SERVED).await;
            serve(&mut peer, vec![response]).await;
            peers.push(peer);
        }
        peers
    });

    let sasl = Some(sasl(SaslConfig::Plain(credentials())));
    let link = Reconnecting::new(
        TcpConnector::shared(),
        Arc::new(move || Some(address.clone())),
        ConnectionOptions { sasl, ..ConnectionOptions::default() },
        Backoff::new(1, 1),
        0,
    );
    link.connection(30 * SECOND).await.unwrap();
    assert_eq!(serving.await.unwrap().len(), 2);
}

#[tokio::test]
async fn a_server_that_does_not_know_the_password_is_refused() {
    let sasl = sasl(SaslConfig::ScramSha256(credentials()));
    // The nonce is random, so a valid challenge has to begin with it.
    let (near, far) = tokio::io::duplex(64 * 1024);
    let mut peer = Peer::new(far);
    let options = ConnectionOptions { sasl: Some(sasl), ..ConnectionOptions::default() };
    let impostor = async {
        peer.shake_hands(SERVED).await;
        let (header, _) = peer.read().await.unwrap();
        peer.respond(&header, SaslHandshakeResponse::default()).await;
        let (header, first) = peer.read().await.unwrap();
        let Request::SaslAuthenticate(first) = first else { panic!("{first:?}") };
        let first = String::from_utf8(first.auth_bytes.to_vec()).unwrap();
        let nonce = first.split("r=").nth(1).unwrap();
        peer.respond(&header, says(&format!("r={nonce}x,s=AQID,i=4096"))).await;
        let (header, _) = peer.read().await.unwrap();
        peer.respond(&header, says("v=AAAA")).await;
    };
    let (opened, ()) = tokio::join!(Connection::open(near, "source:1", &options), impostor);
    let text = opened.unwrap_err().to_string();
    assert!(text.contains("does not prove that it knows the user"), "{text}");
}

#[tokio::test]
async fn unsupported_mechanism_error_lists_the_enabled_ones() {
    let (near, far) = tokio::io::duplex(64 * 1024);
    let mut peer = Peer::new(far);
    let sasl = Some(sasl(SaslConfig::Plain(credentials())));
    let options = ConnectionOptions { sasl, ..ConnectionOptions::default() };
    let refusal = async {
        peer.shake_hands(SERVED).await;
        let (header, _) = peer.read().await.unwrap();
        let response = SaslHandshakeResponse {
            error_code: ErrorCode::UnsupportedSaslMechanism.code(),
            mechanisms: vec!["SCRAM-SHA-256".to_owned(), "OAUTHBEARER".to_owned()],
        };
        peer.respond(&header, response).await;
    };
    let (opened, ()) = tokio::join!(Connection::open(near, "source:1", &options), refusal);
    let text = opened.unwrap_err().to_string();
    assert!(text.contains("does not accept PLAIN, only SCRAM-SHA-256, OAUTHBEARER"), "{text}");
}

/// A request in flight gets its response, one that comes during the login waits, and both succeed.
#[tokio::test(start_paused = true)]
async fn client_reauthenticates_before_the_session_expires() {
    let sasl = sasl(SaslConfig::Plain(credentials()));
    let (connection, mut peer, _) = open(&sasl, vec![accepted(10_000)]).await;
    let connection = connection.unwrap();
    let send = |connection: &Connection| {
        let connection = connection.clone();
        tokio::spawn(async move { connection.call(&request(), 60 * SECOND).await.map(name_of) })
    };
    tokio::time::sleep(8 * SECOND).await;
    let before = send(&connection);
    let (in_flight, _) = peer.read().await.unwrap();
    tokio::time::sleep(SECOND).await;
    let during = send(&connection);
    tokio::time::sleep(SECOND / 10).await;
    peer.respond(&in_flight, echo("before")).await;
    assert_eq!(serve(&mut peer, vec![accepted(10_000)]).await, ["\0alice\0hunter2"]);
    let (header, _) = peer.read().await.unwrap();
    peer.respond(&header, echo("during")).await;
    assert_eq!(before.await.unwrap().unwrap(), "before");
    assert_eq!(during.await.unwrap().unwrap(), "during");
    // The second session ends as well. This time the password has changed.
    serve(&mut peer, vec![refused()]).await;
    connection.closed().await;
    let error = connection.call(&request(), SECOND).await.unwrap_err().to_string();
    assert!(error.contains("it refused the user"), "{error}");
}

/// A token endpoint that counts its requests, and gives tokens for so many seconds.
async fn endpoint(seconds: u64) -> (OAuthConfig, Arc<AtomicUsize>) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let count = Arc::new(AtomicUsize::new(0));
    let served = count.clone();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut received = Vec::new();
            while !received.ends_with(b"scope=a+b") {
                assert_ne!(stream.read_buf(&mut received).await.unwrap(), 0);
            }
            let text = String::from_utf8(received).unwrap().to_lowercase();
            // "app:hunter2" in base64.
            let (status, body) = if text.contains("authorization: basic yxbwomh1bnrlcji=") {
                let number = served.fetch_add(1, Ordering::SeqCst);
                let token = format!("{{\"access_token\":\"t{number}\",\"expires_in\":{seconds}}}");
                ("200 OK", token)
            } else {
                ("401 Unauthorized", "{\"error\":\"invalid_client\"}".to_owned())
            };
            let length = body.len();
            let response = format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{body}");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    let client = OAuthConfig {
        endpoint: format!("http://127.0.0.1:{port}/token?key=k").parse().unwrap(),
        client_id: "app".to_owned(),
        client_secret: Secret::new("hunter2"),
        scope: Some("a b".to_owned()),
        extensions: vec![("logicalCluster".to_owned(), "lkc-1".to_owned())],
        truststore: None,
    };
    (client, count)
}

#[tokio::test]
async fn token_is_reused_until_it_is_refused() {
    let (client, requests) = endpoint(600).await;
    let sasl = sasl(SaslConfig::OAuthBearer(client));
    let message =
        |token| format!("n,,\u{1}auth=Bearer {token}\u{1}logicalCluster=lkc-1\u{1}\u{1}");
    for _ in 0..2 {
        let (connection, _peer, messages) = open(&sasl, vec![accepted(0)]).await;
        assert!(connection.is_ok());
        assert_eq!(messages, [message("t0")]);
    }
    assert_eq!(requests.load(Ordering::SeqCst), 1);
    let (refusal, _, messages) = open(&sasl, vec![says("{\"status\":\"x\"}"), refused()]).await;
    let text = refusal.unwrap_err().to_string();
    assert!(text.contains("OAUTHBEARER as user app: it refused the user"), "{text}");
    assert_eq!(messages, [message("t0"), "\u{1}".to_owned()]);
    let (_, _, messages) = open(&sasl, vec![accepted(0)]).await;
    assert_eq!(messages, [message("t1")]);
}

#[tokio::test]
async fn an_expired_token_is_replaced() {
    let (client, requests) = endpoint(0).await;
    let sasl = sasl(SaslConfig::OAuthBearer(client));
    for logins in 1..=2 {
        assert!(open(&sasl, vec![accepted(0)]).await.0.is_ok());
        assert_eq!(requests.load(Ordering::SeqCst), logins);
    }
}

#[tokio::test]
async fn token_endpoint_refusal_names_the_endpoint() {
    let (client, _) = endpoint(600).await;
    let client = OAuthConfig { client_secret: Secret::new("hunter3"), ..client };
    let sasl = Some(sasl(SaslConfig::OAuthBearer(client)));
    let options = ConnectionOptions { sasl, ..ConnectionOptions::default() };
    let (near, far) = tokio::io::duplex(64 * 1024);
    let mut peer = Peer::new(far);
    let opening = Connection::open(near, "source:1", &options);
    let text = tokio::join!(opening, peer.shake_hands(SERVED)).0.unwrap_err().to_string();
    assert!(text.contains("as user app: no token from http://127.0.0.1:"), "{text}");
    assert!(text.contains("invalid_client") && !text.contains("hunter"), "{text}");
}

#[test]
fn token_lifetime_is_read_from_the_jwt() {
    use base64::Engine;
    let claims = base64::prelude::BASE64_URL_SAFE_NO_PAD.encode("{\"iat\":100,\"exp\":160}");
    let lifetime = |token: &str| oauth::lifetime(&serde_json::Value::Null, token);
    assert_eq!(lifetime(&format!("x.{claims}.")), Some(Duration::from_secs(60)));
    assert_eq!(lifetime("opaque"), None);
}
