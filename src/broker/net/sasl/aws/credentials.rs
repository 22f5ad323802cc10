//! Finds AWS credentials in the order of AWS's library for Java clients, and renews temporary ones
//! before they expire.

use std::time::SystemTime;

use config::{AwsConfig, AwsRole};
use reqsign_aws_v4::{
    AssumeRoleCredentialProvider, AssumeRoleWithWebIdentityCredentialProvider, Credential,
    DefaultCredentialProvider, ECSCredentialProvider, EnvCredentialProvider,
    IMDSv2CredentialProvider, RequestSigner, SharedConfig, StaticCredentialProvider,
};
use reqsign_core::{Context, ProvideCredentialDyn, Signer};
use tokio::sync::Mutex;

use super::{SigningFault, with_causes};

/// The default name of a role's session. It is part of the principal, which must not change when a
/// connection logs in again.
const SESSION_NAME: &str = "heliograph";

type Provider = Box<dyn ProvideCredentialDyn<Credential = Credential>>;

/// The credentials of one login.
pub(in crate::sasl) struct CredentialSource {
    config: AwsConfig,
    context: Context,
    /// Credentials without an expiry are not cached, so that a changed profile takes effect.
    cached: Mutex<Option<Temporary>>,
}

struct Temporary {
    credential: Credential,
    renew_at: SystemTime,
    expires_at: SystemTime,
}

impl CredentialSource {
    pub(super) fn new(config: AwsConfig, context: Context) -> CredentialSource {
        CredentialSource { config, context, cached: Mutex::new(None) }
    }

    /// The region that the environment or the profile names.
    pub(super) async fn configured_region(&self) -> Result<Option<String>, SigningFault> {
        let mut shared = SharedConfig::new();
        if let Some(profile) = &self.config.profile {
            shared = shared.with_profile(profile);
        }
        Ok(shared.resolve_region(&self.context).await?)
    }

    /// Current credentials for a cluster in this region.
    pub(super) async fn get(&self, region: &str) -> Result<Credential, SigningFault> {
        let mut cached = self.cached.lock().await;
        if let Some(fresh) =
            cached.as_ref().filter(|credentials| SystemTime::now() < credentials.renew_at)
        {
            return Ok(fresh.credential.clone());
        }
        let credential = match (self.load(region).await, cached.take()) {
            (Ok(credential), _) => credential,
            (Err(error), Some(old)) if SystemTime::now() < old.expires_at => {
                tracing::warn!(%error, "using the previous AWS credentials until they expire");
                old.credential
            }
            (Err(error), _) => return Err(error),
        };
        *cached = Temporary::of(&credential);
        Ok(credential)
    }

    /// Loads other credentials for the next login.
    pub(in crate::sasl) async fn forget(&self) {
        *self.cached.lock().await = None;
    }

    async fn load(&self, region: &str) -> Result<Credential, SigningFault> {
        let Some(role) = &self.config.role else { return self.of_machine(region).await };
        let own = match &role.access_key {
            Some(key) => Credential {
                access_key_id: key.id.reveal().to_owned(),
                secret_access_key: key.secret.reveal().to_owned(),
                session_token: key.session_token.as_ref().map(|token| token.reveal().to_owned()),
                expires_in: None,
            },
            None => self.of_machine(region).await?,
        };
        let provider = self.role_provider(role, &own, region);
        let assumed = provider.provide_credential_dyn(&self.context).await?;
        assumed.ok_or_else(|| reqsign_core::Error::unexpected("STS has sent none").into())
    }

    /// Uses the first source that is configured. If that fails, the library's own chain would hide
    /// the reason and go on to another identity, such as that of a Kubernetes node.
    async fn of_machine(&self, region: &str) -> Result<Credential, SigningFault> {
        let context = &self.context;
        let profiles = DefaultCredentialProvider::builder();
        let profiles = profiles.no_env().no_web_identity().no_process().no_ecs().no_imds();
        if let Some(name) = &self.config.profile {
            let provider = profiles.with_profile(name).build();
            let found = provider.provide_credential_dyn(context).await?;
            return found.ok_or_else(|| SigningFault::EmptyProfile(name.clone()));
        }
        let providers: [Provider; 4] = [
            Box::new(EnvCredentialProvider::new()),
            self.web_identity_provider(region),
            Box::new(profiles.build()),
            Box::new(ECSCredentialProvider::new()),
        ];
        for provider in providers {
            if let Some(credential) = provider.provide_credential_dyn(context).await? {
                return Ok(credential);
            }
        }
        let instance = IMDSv2CredentialProvider::new();
        match instance.provide_credential_dyn(context).await {
            Ok(Some(credential)) => Ok(credential),
            Ok(None) => {
                Err(SigningFault::NoCredentials("AWS_EC2_METADATA_DISABLED is set".to_owned()))
            }
            Err(error) => Err(SigningFault::NoCredentials(with_causes(&error))),
        }
    }

    fn web_identity_provider(&self, region: &str) -> Provider {
        let variable = |name: &str, default: &str| {
            self.context.env_var(name).unwrap_or_else(|| default.to_owned())
        };
        let provider = AssumeRoleWithWebIdentityCredentialProvider::new()
            .with_role_session_name(variable("AWS_ROLE_SESSION_NAME", SESSION_NAME))
            .with_region(variable("AWS_REGION", region))
            .with_regional_sts_endpoint();
        Box::new(provider)
    }

    fn role_provider(&self, role: &AwsRole, own: &Credential, region: &str) -> Provider {
        let region = role.sts_region.as_deref().unwrap_or(region);
        let mut key = StaticCredentialProvider::new(&own.access_key_id, &own.secret_access_key);
        if let Some(token) = &own.session_token {
            key = key.with_session_token(token);
        }
        let signer = Signer::new(self.context.clone(), key, RequestSigner::new("sts", region));
        let session_name = role.session_name.as_deref().unwrap_or(SESSION_NAME);
        let mut provider = AssumeRoleCredentialProvider::new(role.arn.clone(), signer)
            .with_role_session_name(session_name.to_owned())
            .with_region(region.to_owned())
            .with_regional_sts_endpoint();
        if let Some(id) = &role.external_id {
            provider = provider.with_external_id(id.reveal().to_owned());
        }
        Box::new(provider)
    }
}

impl Temporary {
    /// A session ends when its credentials expire. They are renewed after half of their remaining
    /// time, so that the login which extends a session has newer ones.
    fn of(credential: &Credential) -> Option<Temporary> {
        let expires_at = credential.expires_in?.as_system_time();
        let remaining = expires_at.duration_since(SystemTime::now()).ok()?;
        let renew_at = expires_at - remaining / 2;
        Some(Temporary { credential: credential.clone(), renew_at, expires_at })
    }
}
