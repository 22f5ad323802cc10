//! `--list`: the mirrors of a cluster, and what the brokers say about each.

use anyhow::Result;
use operations::admin::MirrorAdmin;
use operations::dialect;

use super::printout::{Printout, success};
use super::render;
use crate::layout::paragraph;
use crate::terminal_width;

/// KIP-1279's table, and each mirror's state below it.
pub(super) async fn run(admin: &MirrorAdmin) -> Result<Printout> {
    let rows = admin.list().await?;
    let width = terminal_width();
    if rows.is_empty() || dialect::is_foreign(admin.client()).await? {
        return Ok(success(render::list(&rows, width)));
    }
    let states = admin.protection(None).await?;
    let below: String =
        wording::check::lines(&states).iter().map(|line| paragraph(line, width)).collect();
    Ok(success(format!("{}\n{below}", render::list(&rows, width))))
}
