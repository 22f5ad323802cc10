//! Shows a mirror's verdict below its description, with each finding and the commands that resolve
//! it.

use std::path::Path;

use client::admin::configs::{MIRROR, SettingsResource};
use operations::admin::MirrorAdmin;
use operations::check::{Finding, Severity, Subject};
use wording::check::{is_lasting_obstacle, repeats_description};
use wording::importance::{Importance, Remark};
use wording::remedy::{self, MirrorSide, RemedyCommand};

/// Stands for the file of the source's administrator, which this tool never sees.
const ADMINISTRATOR_FILE: &str = "SOURCE-ADMIN.properties";

/// Stands for the source's address if the caller may not see the mirror's settings.
const UNKNOWN_SOURCE: &str = "SOURCE:9092";

/// The options that lead a command to one of the clusters.
pub(super) struct ConnectionOptions(Vec<String>);

impl ConnectionOptions {
    pub(super) fn new(servers: &str, file: Option<&Path>) -> ConnectionOptions {
        let mut words = vec!["--bootstrap-server".to_owned(), servers.to_owned()];
        if let Some(file) = file {
            words.extend(["--command-config".to_owned(), file.display().to_string()]);
        }
        ConnectionOptions(words)
    }

    async fn of_source(admin: &MirrorAdmin, mirror: &str) -> ConnectionOptions {
        let resource = SettingsResource { kind: MIRROR, name: mirror.to_owned() };
        let keys = ["bootstrap.servers", "security.protocol"];
        let settings = admin.admin.settings(&resource, &keys).await.unwrap_or_default();

        let servers = settings.get(keys[0]).map_or(UNKNOWN_SOURCE, String::as_str);
        let protocol = settings.get(keys[1]);
        let is_plain = protocol.is_some_and(|name| name.eq_ignore_ascii_case("PLAINTEXT"));
        ConnectionOptions::new(servers, (!is_plain).then_some(Path::new(ADMINISTRATOR_FILE)))
    }
}

/// A remark for each fault and note. Those in `warnings` are printed without `--verbose`, and so
/// are the lasting obstacles to a failover, if they are why a mirror that copies `is_held_up`.
pub(super) async fn remarks(
    admin: &MirrorAdmin,
    destination: &ConnectionOptions,
    mirror: &str,
    findings: &[Finding],
    warnings: &[&Finding],
    is_held_up: bool,
) -> Vec<Remark> {
    let mut source = None;
    let mut remarks = Vec::new();
    for finding in findings {
        let is_good_news = finding.severity == Severity::Ok && finding.subject != Subject::Note;
        if is_good_news || repeats_description(finding) {
            continue;
        }

        let commands = remedy::commands(mirror, finding);
        if source.is_none() && commands.iter().any(is_for_source) {
            source = Some(ConnectionOptions::of_source(admin, mirror).await);
        }
        let is_obstacle = is_held_up && is_lasting_obstacle(finding);
        let verdict = if is_obstacle { " is NOT READY" } else { "" };
        let mut lines = vec![format!("Mirror {mirror}{verdict}: {finding}")];
        lines.extend(command_lines(&commands, source.as_ref(), destination));
        let coverage = remedy::coverage(finding);
        if !commands.is_empty() && coverage < finding.count {
            lines.push(format!("  That fixes {coverage} of the {} cases.", finding.count));
        }
        if let Some(exclusion) = remedy::exclusion_instead(mirror, finding) {
            lines.push("  To exclude them instead, run on the destination:".to_owned());
            lines.push(command_line(&exclusion, destination));
        }

        let is_warning = is_obstacle || warnings.contains(&finding);
        let importance = if is_warning { Importance::Warning } else { Importance::Detail };
        remarks.push(Remark { importance, text: lines.join("\n") });
    }
    remarks
}

fn is_for_source(command: &RemedyCommand) -> bool {
    command.cluster == MirrorSide::Source
}

/// The commands, with a heading wherever the cluster changes.
fn command_lines(
    commands: &[RemedyCommand],
    source: Option<&ConnectionOptions>,
    destination: &ConnectionOptions,
) -> Vec<String> {
    let mut lines = Vec::new();
    for same_cluster in commands.chunk_by(|a, b| a.cluster == b.cluster) {
        let source = source.filter(|_| is_for_source(&same_cluster[0]));
        let cluster = if source.is_some() { "source" } else { "destination" };
        lines.push(format!("  On the {cluster}, run:"));

        let options = source.unwrap_or(destination);
        lines.extend(same_cluster.iter().map(|command| command_line(command, options)));
    }
    lines
}

fn command_line(
    command: &RemedyCommand,
    ConnectionOptions(options): &ConnectionOptions,
) -> String {
    let program = ["heliograph".to_owned()];
    remedy::wrap(&[&program[..], &command.words[..], &options[..]].concat())
}
