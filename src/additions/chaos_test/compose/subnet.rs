//! Keeps the test's network out of the subnets that the team's file declares, in which the team's
//! own project could otherwise not start.

use anyhow::{Result, ensure};
use ipnet::IpNet;

use super::Project;

/// About as many subnets as Docker has by default.
const PLACEHOLDERS_MAX: usize = 32;

impl Project {
    /// Returns the network's subnets and gateways. Only Docker knows which subnets are free on its
    /// machine, so it chooses, and a placeholder briefly occupies each choice that is unsuitable.
    pub(super) async fn create_network(&self) -> Result<String> {
        let format = "{{range .IPAM.Config}}{{.Subnet}} {{.Gateway}} {{end}}";
        let mut placeholders = Vec::new();
        let network = loop {
            self.docker(&["network", "create", &self.name]).await?;
            let network =
                self.docker(&["network", "inspect", "--format", format, &self.name]).await?;
            if !overlaps(&network, &self.model.team_subnets) {
                break network;
            }
            ensure!(
                placeholders.len() < PLACEHOLDERS_MAX,
                "Docker has no subnet besides those of your file: declare smaller ones there"
            );
            self.docker(&["network", "rm", &self.name]).await?;
            let placeholder = format!("{}.placeholder-{}", self.name, placeholders.len());
            self.docker(&["network", "create", &placeholder]).await?;
            placeholders.push(placeholder);
        };
        for placeholder in placeholders {
            self.docker(&["network", "rm", &placeholder]).await?;
        }
        Ok(network)
    }
}

fn overlaps(network: &str, declared: &[IpNet]) -> bool {
    let mut subnets = network.split_whitespace().filter_map(|word| word.parse::<IpNet>().ok());
    subnets.any(|own| declared.iter().any(|other| own.contains(other) || other.contains(&own)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smaller_and_larger_subnets_overlap_too() {
        for (declared, expected) in
            [("172.29.5.0/24", true), ("172.16.0.0/12", true), ("172.28.0.0/16", false)]
        {
            let declared = [declared.parse().unwrap()];
            assert_eq!(overlaps("172.29.0.0/16 172.29.0.1 ", &declared), expected);
        }
    }
}
