//! Creates the test's network, in which every name leads only to the test's own containers and
//! listeners, or to a dependency that the user has named.
//!
//! A call to a name that the test has taken over goes to a forwarder, from there through the
//! gateway, and so to a listener of this process. Where this binary cannot run in a container,
//! the addresses in the services' settings are replaced instead.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use embedded::cluster::Cluster;
use futures_util::future::try_join_all;

use super::forwarder::{GATEWAY, Port, Task};
use super::gateway::Gateway;
use super::image::Image;
use super::model::{Callers, Listener, Site, Target};
use super::{HOST, Project};
use crate::dependencies::Dependency;
use crate::history::event::Event;
use crate::launcher::Addresses;
use crate::plan::TestPlan;
use crate::recorder::Recorder;

/// The forwarders that stand in front of real services, and still need their watchers.
#[derive(Default)]
pub struct Watchers {
    image: Option<Image>,
    /// The container of each service, and the IP address of its forwarder.
    services: Vec<(String, String)>,
}

/// The listeners of this process, as the containers reach them.
struct Exposed {
    gateway: Gateway,
    /// For each listener, its ports on the loopback interface, and its port at the gateway.
    listeners: BTreeMap<Listener, (Vec<u16>, u16)>,
    /// The ports that the brokers advertise.
    brokers: Vec<u16>,
}

impl Project {
    /// Creates the network, and completes the model with the addresses in it.
    pub(super) async fn connect(
        &mut self,
        plan: &TestPlan,
        cluster: &Cluster,
        dependencies: &[Dependency],
        recorder: &Recorder,
    ) -> Result<Watchers> {
        let network = self.create_network().await?;
        let gateway = Gateway::of(&network, self.model.published_ports()).await?;
        let sites = self.model.sites(&self.replaced, plan);
        let exposed = Exposed::open(gateway, cluster, dependencies, &sites).await?;
        let watchers = match Image::create(self).await {
            Ok(image) => {
                for warning in self.model.closed_host_ports(&sites) {
                    recorder.record(Event::Warning(warning));
                }
                self.start_forwarders(image, &sites, &exposed, plan).await?
            }
            Err(error) => {
                let reason = format!("the test cannot run a container of its own ({error:#})");
                self.replace_addresses(&sites, &exposed, plan).await.context(reason)?;
                Watchers::default()
            }
        };
        self.model.close_other_names(plan);
        self.model.complete(plan, &exposed.addresses(cluster));
        Ok(watchers)
    }

    async fn start_forwarders(
        &mut self,
        image: Image,
        sites: &[Site],
        exposed: &Exposed,
        plan: &TestPlan,
    ) -> Result<Watchers> {
        let starts = sites.iter().enumerate();
        let starts =
            starts.map(|(index, site)| self.start_forwarder(&image, index, site, exposed));
        let addresses = try_join_all(starts).await?;
        let mut services = Vec::new();
        for (site, address) in sites.iter().zip(addresses) {
            self.model.give_names(&site.names, site.callers, &address, plan);
            services.extend(site.container.clone().map(|container| (container, address)));
        }
        Ok(Watchers { image: Some(image), services })
    }

    /// Returns its IP address.
    async fn start_forwarder(
        &self,
        image: &Image,
        index: usize,
        site: &Site,
        exposed: &Exposed,
    ) -> Result<String> {
        let container = format!("{}.forwarder-{index}", self.name);
        let task = Task::Forward { routes: exposed.routes(site), watched: site.container.clone() };
        let gateway = format!("--add-host={GATEWAY}:{}", exposed.gateway.host());
        let mut options = vec!["--network", &self.name, &gateway];
        // Some programs, such as nginx, query the DNS and ignore /etc/hosts.
        if site.callers != Callers::Application {
            let names = site.names.iter().filter(|name| *name != "localhost");
            options.extend(names.flat_map(|name| ["--network-alias", name]));
        }
        image.start(self, &container, &task, &options).await?;
        let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        let address = self.docker(&["inspect", "--format", format, &container]).await?;
        Ok(address.trim().to_owned())
    }

    /// Opens the other ports of the services that are behind a relay, once those services run.
    pub(super) async fn start_watchers(&self, watchers: Watchers) -> Result<()> {
        let Some(image) = watchers.image else { return Ok(()) };
        for (index, (service, forwarder)) in watchers.services.into_iter().enumerate() {
            if self.is_running(&service).await? {
                let container = format!("{}.watcher-{index}", self.name);
                let network = format!("--network=container:{service}");
                image.start(self, &container, &Task::Watch { forwarder }, &[&network]).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn is_running(&self, container: &str) -> Result<bool> {
        let state = self.docker(&["inspect", "--format", "{{.State.Running}}", container]).await?;
        Ok(state.trim() == "true")
    }

    /// Without forwarders, a name can only lead to this machine as a whole. It does so only if the
    /// test can listen on all ports of its service, and the team's file publishes none of them.
    async fn replace_addresses(
        &mut self,
        sites: &[Site],
        exposed: &Exposed,
        plan: &TestPlan,
    ) -> Result<()> {
        let host = exposed.gateway.host();
        let mut reached = BTreeSet::new();
        for site in sites {
            if self.model.may_lead_to_host(site) && exposed.listen_for(site).await.is_ok() {
                self.model.give_names(&site.names, site.callers, &host, plan);
                reached.extend(site.listeners().map(|(_, listener)| listener.clone()));
            } else {
                reached.extend(self.model.replace_addresses(site, &exposed.ports(), plan));
            }
        }
        self.model.check_replaced(sites, &reached, plan)?;
        self.model.give_names(&[HOST.to_owned()], Callers::All, &host, plan);
        Ok(())
    }
}

impl Exposed {
    async fn open(
        gateway: Gateway,
        cluster: &Cluster,
        dependencies: &[Dependency],
        sites: &[Site],
    ) -> Result<Exposed> {
        let brokers = cluster.container_ports();
        for port in &brokers {
            gateway.expose_same(*port).await?;
        }
        let mut wanted = BTreeMap::from([(Listener::Brokers, brokers.clone())]);
        if let Some(url) = cluster.schema_registry() {
            let (_, port) = url.rsplit_once(':').context("the registry has no port")?;
            wanted.insert(Listener::Registry, vec![port.parse()?]);
        }
        for dependency in dependencies {
            let relay = Listener::Dependency(dependency.planned.name.clone());
            wanted.extend(dependency.address.map(|address| (relay, vec![address.port()])));
        }
        for target in sites.iter().flat_map(|site| site.routes.values()) {
            if let Target::Listener(Listener::Host(port)) = target {
                wanted.insert(Listener::Host(*port), vec![*port]);
            }
        }
        let mut listeners = BTreeMap::new();
        for (listener, ports) in wanted {
            let port = gateway.expose(0, &ports).await?;
            listeners.insert(listener, (ports, port));
        }
        Ok(Exposed { gateway, listeners, brokers })
    }

    /// The port of each listener at the gateway, and under the name [`HOST`].
    fn ports(&self) -> BTreeMap<Listener, u16> {
        self.listeners.iter().map(|(listener, (_, port))| (listener.clone(), *port)).collect()
    }

    fn routes(&self, site: &Site) -> Vec<(Port, String)> {
        let mut routes = BTreeMap::new();
        for (port, target) in &site.routes {
            let address = match target {
                Target::Container(name, port) => format!("{name}:{port}"),
                Target::Listener(listener) => format!("{GATEWAY}:{}", self.listeners[listener].1),
            };
            routes.insert(*port, address);
        }
        if site.names.iter().any(|name| name == HOST) {
            for port in self.ports().into_values().chain(self.brokers.clone()) {
                routes.insert(Port::Tcp(port), format!("{GATEWAY}:{port}"));
            }
        }
        routes.into_iter().collect()
    }

    /// Listens on this machine at the site's own ports.
    async fn listen_for(&self, site: &Site) -> Result<()> {
        for (port, listener) in site.listeners() {
            self.gateway.expose(port, &self.listeners[listener].0).await?;
        }
        Ok(())
    }

    fn addresses(&self, cluster: &Cluster) -> Addresses {
        let bootstrap: Vec<_> = self.brokers.iter().map(|port| format!("{HOST}:{port}")).collect();
        let mut addresses = Addresses { bootstrap: bootstrap.join(","), ..Addresses::default() };
        for (listener, port) in self.ports() {
            let address = format!("{HOST}:{port}");
            match listener {
                Listener::Registry => {
                    let url = cluster.schema_registry().and_then(|url| url.split_once(':'));
                    addresses.schema_registry =
                        url.map(|(scheme, _)| format!("{scheme}://{address}"));
                }
                Listener::Dependency(name) => addresses.dependencies.push((name, address)),
                Listener::Brokers | Listener::Host(_) => {}
            }
        }
        addresses
    }
}
