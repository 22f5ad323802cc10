//! Logs in to Amazon MSK with IAM. The proof of identity is a request for `kafka-cluster:Connect`,
//! signed with AWS's Signature Version 4.
//!
//! The library `reqsign` finds the credentials. It cannot make this signature, because it signs a
//! query only as S3 wants it, without the hash of the body.

mod context;
mod credentials;

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use config::{AwsConfig, AwsMechanism, HostPort, is_aws_region};
use reqsign_aws_v4::{Credential, EMPTY_STRING_SHA256};
use reqsign_core::hash::{hex_hmac_sha256, hex_sha256, hmac_sha256};
use reqsign_core::time::Timestamp;
use serde_json::Value;

use super::oauth::bearer_message;
use crate::secrets::SecretAccess;
use crate::stream::Connector;
use context::Ring;
use credentials::CredentialSource;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const USER_AGENT: &str = concat!("heliograph/", env!("CARGO_PKG_VERSION"));

/// How long a signature is valid, as in AWS's own signers.
const EXPIRY_SECONDS: u32 = 900;

/// Why there is no signature.
#[derive(Debug, thiserror::Error)]
pub(super) enum SigningFault {
    #[error(
        "{0} is not a host of Amazon MSK. If it may see the brokers' AWS identity, add it to \
         mirror.aws.allowed.hosts in the properties file of every broker"
    )]
    HostNotAllowed(String),
    #[error("the name {0} does not contain the cluster's region: set the variable AWS_REGION")]
    NoRegion(String),
    #[error(
        "found no AWS credentials in the environment, a web identity token, a profile, the \
         container or the instance ({0})"
    )]
    NoCredentials(String),
    #[error("the AWS profile '{0}' does not exist, or has neither an access key nor a role")]
    EmptyProfile(String),
    #[error("cannot get AWS credentials: {}", with_causes(.0))]
    Library(#[from] reqsign_core::Error),
}

/// Signs logins with one AWS identity.
pub(super) struct AwsSigner {
    pub(super) mechanism: AwsMechanism,
    pub(super) credentials: CredentialSource,
}

/// The parameters of a URL, sorted as a signature requires.
type Query = BTreeMap<&'static str, String>;

impl AwsSigner {
    pub(super) fn new(config: AwsConfig, connector: Arc<dyn Connector>) -> AwsSigner {
        let mechanism = config.mechanism;
        let credentials = CredentialSource::new(config, context::new(connector));
        AwsSigner { mechanism, credentials }
    }

    /// The message that logs in at the broker with this address.
    pub(super) async fn first_message(
        &self,
        address: &str,
        access: &SecretAccess,
    ) -> Result<String, SigningFault> {
        let host =
            address.parse::<HostPort>().map_or_else(|_| address.to_owned(), |parsed| parsed.host);
        // This is checked for each broker, since a source can advertise any host.
        if !is_allowed(&host, access) {
            return Err(SigningFault::HostNotAllowed(host));
        }
        let region = match region_in(&host) {
            Some(region) => Some(region.to_owned()),
            None => self.credentials.configured_region().await?,
        };
        let region = region.ok_or_else(|| SigningFault::NoRegion(host.clone()))?;
        let credential = self.credentials.get(&region).await?;
        match self.mechanism {
            AwsMechanism::MskIam => {
                let query = signed_query(&host, &region, &credential)?.into_iter();
                let mut message: Value =
                    query.map(|(name, value)| (name.to_lowercase(), value)).collect();
                message["version"] = "2020_10_22".into();
                message["host"] = host.into();
                message["user-agent"] = USER_AGENT.into();
                Ok(message.to_string())
            }
            AwsMechanism::OAuthBearer => {
                let host = format!("kafka.{region}.amazonaws.com");
                let mut query = signed_query(&host, &region, &credential)?;
                query.insert("User-Agent", USER_AGENT.to_owned());
                let url = format!("https://{host}/?{}", encode(&query));
                Ok(bearer_message(&BASE64_URL_SAFE_NO_PAD.encode(url), &[]))
            }
        }
    }
}

/// Whether a host may get a signature. It could use that to log in elsewhere.
fn is_allowed(host: &str, access: &SecretAccess) -> bool {
    let SecretAccess::Restricted { aws_hosts, .. } = access else { return true };
    let matches = |allowed: &String| match allowed.strip_prefix('*') {
        Some(suffix) => host.ends_with(suffix),
        None => host == allowed,
    };
    is_msk_host(host) || aws_hosts.iter().any(matches)
}

/// Other names below `amazonaws.com` can lead to the machines of any customer.
fn is_msk_host(host: &str) -> bool {
    let labels: Vec<_> = host.strip_suffix(".cn").unwrap_or(host).split('.').collect();
    matches!(
        labels[..],
        [.., "kafka" | "kafka-serverless", region, "amazonaws", "com"] if is_aws_region(region)
    )
}

/// The region in the name of one of MSK's brokers.
fn region_in(host: &str) -> Option<&str> {
    host.rsplit('.').find(|label| is_aws_region(label)).filter(|_| is_msk_host(host))
}

fn signed_query(host: &str, region: &str, credential: &Credential) -> Result<Query, SigningFault> {
    let now = Timestamp::now();
    let time = now.format_iso8601();
    let scope = format!("{}/{region}/kafka-cluster/aws4_request", now.format_date());
    let mut query = Query::from([
        ("Action", "kafka-cluster:Connect".to_owned()),
        ("X-Amz-Algorithm", ALGORITHM.to_owned()),
        ("X-Amz-Credential", format!("{}/{scope}", credential.access_key_id)),
        ("X-Amz-Date", time.clone()),
        ("X-Amz-Expires", EXPIRY_SECONDS.to_string()),
        ("X-Amz-SignedHeaders", "host".to_owned()),
    ]);
    if let Some(token) = credential.session_token.as_ref().filter(|token| !token.is_empty()) {
        query.insert("X-Amz-Security-Token", token.clone());
    }
    let request =
        format!("GET\n/\n{}\nhost:{host}\n\nhost\n{EMPTY_STRING_SHA256}", encode(&query));
    let request_hash = hex_sha256(&Ring, request.as_bytes())?;
    let mut key = format!("AWS4{}", credential.secret_access_key).into_bytes();
    for part in scope.split('/') {
        key = hmac_sha256(&Ring, &key, part.as_bytes())?.to_vec();
    }
    let text = format!("{ALGORITHM}\n{time}\n{scope}\n{request_hash}");
    query.insert("X-Amz-Signature", hex_hmac_sha256(&Ring, &key, text.as_bytes())?);
    Ok(query)
}

/// AWS escapes as RFC 3986 does, which differs from a form in three characters.
fn encode(query: &Query) -> String {
    let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(query).finish();
    form.replace('+', "%20").replace('*', "%2A").replace("%7E", "~")
}

fn with_causes(error: &reqsign_core::Error) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowing(hosts: &[&str]) -> SecretAccess {
        let aws_hosts = hosts.iter().map(ToString::to_string).collect();
        SecretAccess::Restricted { paths: Vec::new(), aws_hosts }
    }

    #[test]
    fn msk_hosts_are_allowed_and_name_their_region() {
        for (host, region) in [
            ("b-1.my-shop-1.a1b2c3.c2.kafka.eu-west-1.amazonaws.com", "eu-west-1"),
            ("boot-a1b2.c1.kafka-serverless.us-gov-east-1.amazonaws.com", "us-gov-east-1"),
            ("b-2.shop.a1b2c3.c2.kafka.cn-north-1.amazonaws.com.cn", "cn-north-1"),
        ] {
            assert!(is_allowed(host, &allowing(&[])), "{host}");
            assert_eq!(region_in(host), Some(region));
        }
    }

    #[test]
    fn other_hosts_get_a_signature_only_if_they_are_listed() {
        let access = allowing(&["*.example.org"]);
        assert!(is_allowed("b-1.example.org", &access));
        for host in [
            "badexample.org",
            "ec2-192-0-2-1.eu-west-1.compute.amazonaws.com",
            "mine.elb.eu-west-1.amazonaws.com",
            "bucket.kafka.s3-eu-west-1.amazonaws.com",
            "b-1.kafka.eu-west-1.amazonaws.com.example.com",
        ] {
            assert!(!is_allowed(host, &access), "{host}");
            assert!(is_allowed(host, &allowing(&[host])), "{host}");
        }
    }
}
