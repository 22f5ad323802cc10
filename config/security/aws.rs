//! The login to Amazon MSK with IAM, read from the settings of AWS's library for Java clients
//! (`aws-msk-iam-auth`).

use std::collections::BTreeMap;

use crate::security::secret::Secret;

pub(crate) const MECHANISM: &str = "AWS_MSK_IAM";
pub(crate) const LOGIN_MODULE: &str = "software.amazon.msk.auth.iam.IAMLoginModule";
pub(crate) const CLIENT_HANDLER: &str = "software.amazon.msk.auth.iam.IAMClientCallbackHandler";
pub(crate) const OAUTH_HANDLER: &str =
    "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler";

/// Options for the Java library's log, its retries, and its fallback to another identity.
const IGNORED_OPTIONS: [&str; 4] =
    ["awsAddDefaultProviders", "awsDebugCreds", "awsMaxBackOffTimeMs", "awsMaxRetries"];

/// A login with an AWS identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwsConfig {
    pub mechanism: AwsMechanism,
    /// `awsProfileName`. With it, no other source of credentials is tried.
    pub profile: Option<String>,
    /// A role to assume before the login.
    pub role: Option<AwsRole>,
}

/// The two SASL mechanisms in which MSK accepts a signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AwsMechanism {
    /// `AWS_MSK_IAM`. The signature is valid for one broker.
    MskIam,
    /// `OAUTHBEARER`. The signature is valid in the whole region.
    OAuthBearer,
}

/// An IAM role, and how to assume it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwsRole {
    /// `awsRoleArn`.
    pub arn: String,
    /// `awsRoleSessionName`.
    pub session_name: Option<String>,
    /// `awsRoleExternalId`.
    pub external_id: Option<Secret>,
    /// `awsStsRegion`; by default the cluster's region.
    pub sts_region: Option<String>,
    /// Used in place of the machine's credentials.
    pub access_key: Option<AwsAccessKey>,
}

/// Credentials that are given in the settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwsAccessKey {
    /// `awsRoleAccessKeyId`.
    pub id: Secret,
    /// `awsRoleSecretAccessKey`.
    pub secret: Secret,
    /// `awsRoleSessionToken`.
    pub session_token: Option<Secret>,
}

type Options = BTreeMap<String, Secret>;

impl AwsConfig {
    /// Reads the options of the login module. An error says what to correct.
    pub(crate) fn read(
        mechanism: AwsMechanism,
        mut options: Options,
    ) -> Result<AwsConfig, &'static str> {
        options.retain(|name, _| !IGNORED_OPTIONS.contains(&name.as_str()));
        let profile = take_text(&mut options, "awsProfileName");
        let role = AwsRole::take(&mut options)?;
        if !options.is_empty() {
            return Err("the login module takes awsProfileName and awsRoleArn, and with a role \
                        also awsRoleSessionName, awsRoleExternalId, awsStsRegion, \
                        awsRoleAccessKeyId, awsRoleSecretAccessKey and awsRoleSessionToken");
        }
        Ok(AwsConfig { mechanism, profile, role })
    }
}

impl AwsRole {
    fn take(options: &mut Options) -> Result<Option<AwsRole>, &'static str> {
        let sts_region = take_text(options, "awsStsRegion").filter(|name| name != "aws-global");
        // It becomes part of the name of a host that gets a signed request.
        if sts_region.as_deref().is_some_and(|name| !is_aws_region(name)) {
            return Err("awsStsRegion must be a region, such as eu-west-1");
        }
        let Some(arn) = take_text(options, "awsRoleArn") else { return Ok(None) };
        let id = options.remove("awsRoleAccessKeyId");
        let access_key = match (id, options.remove("awsRoleSecretAccessKey")) {
            (Some(id), Some(secret)) => {
                let session_token = options.remove("awsRoleSessionToken");
                Some(AwsAccessKey { id, secret, session_token })
            }
            (None, None) => None,
            _ => {
                return Err("give both awsRoleAccessKeyId and awsRoleSecretAccessKey, or neither");
            }
        };
        Ok(Some(AwsRole {
            arn,
            session_name: take_text(options, "awsRoleSessionName"),
            external_id: options.remove("awsRoleExternalId"),
            sts_region,
            access_key,
        }))
    }
}

fn take_text(options: &mut Options, name: &str) -> Option<String> {
    options.remove(name).map(|value| value.reveal().to_owned())
}

/// Whether this setting chooses the login with an AWS identity.
pub(crate) fn is_selected_by(name: &str, raw: &str) -> bool {
    matches!(
        (name, raw.trim()),
        ("sasl.mechanism", MECHANISM) | ("sasl.login.callback.handler.class", OAUTH_HANDLER)
    )
}

/// Whether a name has the form of a region, such as `eu-west-1` or `us-gov-east-1`.
pub fn is_aws_region(name: &str) -> bool {
    let Some((words, number)) = name.rsplit_once('-') else { return false };
    words.find('-') == Some(2)
        && words.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-')
        && matches!(number.as_bytes(), [b'1'..=b'9'])
}
