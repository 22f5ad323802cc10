//! Turns the sections of a JAAS file into values of `sasl.jaas.config`, as Kafka would use them.

use std::collections::BTreeMap;

use super::{LoginModule, Token, module, tokens};
use crate::error::Fault;
use crate::syntax::properties::Properties;

/// The class name of Kafka's login module for PLAIN.
pub const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
pub(crate) const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
pub(crate) const OAUTH_MODULE: &str =
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";

/// A mechanism whose login module is not in the settings.
#[derive(Debug)]
pub struct MissingLogin {
    /// In lower case; `None` for a client.
    listener: Option<String>,
    mechanism: String,
}

impl MissingLogin {
    /// That of a client with these settings, if it uses SASL.
    pub fn of_client(settings: &Properties) -> Option<MissingLogin> {
        settings.get("security.protocol").filter(|it| it.to_uppercase().contains("SASL"))?;
        let mechanism = settings.get("sasl.mechanism").map_or("PLAIN", |it| it.trim());
        MissingLogin::find(settings, None, mechanism)
    }

    pub(crate) fn find(
        settings: &Properties,
        listener: Option<&str>,
        mechanism: &str,
    ) -> Option<MissingLogin> {
        let login = MissingLogin {
            listener: listener.map(str::to_lowercase),
            mechanism: mechanism.to_lowercase(),
        };
        let key = login.key();
        let is_set = settings
            .iter()
            .any(|(name, raw)| name.eq_ignore_ascii_case(&key) && !raw.trim().is_empty());
        (!is_set).then_some(login)
    }

    fn key(&self) -> String {
        let prefix =
            self.listener.as_ref().map(|it| format!("listener.name.{it}.{}.", self.mechanism));
        prefix.unwrap_or_default() + "sasl.jaas.config"
    }
}

/// The login modules of a JAAS file, by section.
#[derive(Debug)]
pub struct JaasFile(BTreeMap<String, Vec<LoginModule>>);

impl JaasFile {
    /// Parses sections of the form `Name { module; … };`.
    ///
    /// # Errors
    /// What to correct.
    pub fn parse(text: &str) -> Result<JaasFile, Fault> {
        let malformed = || Fault::conflict("Each section needs the form Name { login modules };");
        let mut tokens = tokens(text, true).map_err(Fault::conflict)?.into_iter().peekable();
        let mut sections = BTreeMap::new();
        while let Some(first) = tokens.next() {
            let (Token::Word(name) | Token::Quoted(name), Some(Token::Open)) =
                (first, tokens.next())
            else {
                return Err(malformed());
            };
            let invalid = |why| Fault::conflict(format!("A module of {name} is not valid: {why}"));
            let mut modules = Vec::new();
            while tokens.next_if_eq(&Token::Close).is_none() {
                modules.push(module(&mut tokens).map_err(invalid)?);
            }
            tokens.next_if_eq(&Token::Semicolon).ok_or_else(malformed)?;
            if sections.insert(name.clone(), modules).is_some() {
                return Err(Fault::conflict(format!("The section {name} is given twice")));
            }
        }
        Ok(JaasFile(sections))
    }

    /// The name and value of the missing setting, if the file has a section for it. `system` has
    /// Java's system properties, to which values may refer as `${name}`.
    ///
    /// # Errors
    /// Such a property is not set.
    pub fn setting(
        &self,
        login: &MissingLogin,
        system: &Properties,
    ) -> Result<Option<(String, String)>, Fault> {
        let section = match &login.listener {
            Some(name) => self.0.get(&format!("{name}.KafkaServer")).or(self.0.get("KafkaServer")),
            None => self.0.get("KafkaClient"),
        };
        let Some(modules) = section else { return Ok(None) };
        let class = match login.mechanism.as_str() {
            "plain" => PLAIN_MODULE,
            "oauthbearer" => OAUTH_MODULE,
            _ => SCRAM_MODULE,
        };
        let mut options = BTreeMap::new();
        // The first module with an option wins. PLAIN and SCRAM share the first user and password.
        for module in modules.iter().rev() {
            let has_login = [PLAIN_MODULE, SCRAM_MODULE].contains(&module.class.as_str());
            options.extend(module.options.iter().filter(|(name, _)| match name.as_str() {
                "username" | "password" => has_login && class != OAUTH_MODULE,
                "tokenauth" => module.class == class,
                user if user.starts_with("user_") => {
                    module.class == class && login.listener.is_some()
                }
                _ => module.class == class && class == OAUTH_MODULE,
            }));
        }
        let mut text = format!("{class} required");
        for (name, value) in options {
            let value = expand(value.reveal(), system).ok_or_else(|| {
                Fault::conflict(format!("'{name}' refers to a property that no -D option sets"))
            })?;
            text += &format!(" {name}=\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""));
        }
        Ok(Some((login.key(), text + ";")))
    }
}

fn expand(mut rest: &str, system: &Properties) -> Option<String> {
    let mut expanded = String::new();
    while let Some((before, after)) = rest.split_once("${")
        && let Some((name, after)) = after.split_once('}')
    {
        expanded.extend([before, system.get(name)?]);
        rest = after;
    }
    Some(expanded + rest)
}
