//! Adds, removes and replaces the machines of a test cluster, with the commands of its users.

use std::fs;

use anyhow::{Context as _, Result};

use super::{Cluster, HEALTHY_WITHIN, Network, Node, Topology};
use crate::namespace::run;

impl Cluster {
    /// Adds a node in a zone of its own, and waits until it streams and the votes have changed.
    ///
    /// # Errors
    /// A command fails.
    pub fn add_node(&mut self, name: &str) -> Result<()> {
        self.bring_in(name, &["add", name, "--zone", name])
    }

    /// Replaces the machine of a node, whether it runs or not, and waits until the new one streams.
    ///
    /// # Errors
    /// A command fails.
    pub fn replace_node_at_new_address(&mut self, name: &str) -> Result<()> {
        self.bring_in(name, &["replace", name])
    }

    /// Removes nodes. Their folders are then `removed/NAME-1`, and so on.
    ///
    /// # Errors
    /// The command fails.
    pub fn remove_nodes(&mut self, names: &[&str]) -> Result<()> {
        self.change_members(&[&["remove"], names].concat())?;
        names.iter().try_for_each(|name| self.forget(name))
    }

    /// Kills all nodes, gives each another address, and starts them, as the manual says.
    ///
    /// # Errors
    /// A step fails.
    pub fn move_to_new_addresses(&mut self) -> Result<()> {
        self.kill_nodes(&self.nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>())?;
        (31..).zip(&mut self.nodes).for_each(|(number, node)| node.address = format!("10.77.0.{number}"));
        for node in &self.nodes {
            self.switch().change_address(&node.name, &node.address)?;
            self.edit_config(&node.name, |config| {
                config.insert("listen".to_owned(), node.address.as_str().into());
                let members = config["members"].as_array_mut().into_iter().flatten();
                members
                    .zip(&self.nodes)
                    .for_each(|(member, new)| member["address"] = new.address.as_str().into());
            })?;
            let out = self.dir.join(format!("{}-tls", node.name));
            let mut cert = self.command();
            cert.args(["cert", "--node", &node.name, "--address", &node.address]);
            run(cert.arg("--ca").arg(self.dir.join("ca")).arg("--out").arg(&out))?;
            for file in fs::read_dir(out)? {
                let file = file?;
                fs::copy(file.path(), node.dir.join("tls").join(file.file_name()))?;
            }
        }
        self.nodes.iter().try_for_each(|node| self.start_node(&node.name))
    }

    fn bring_in(&mut self, name: &str, change: &[&str]) -> Result<()> {
        let numbers = self.nodes.iter().filter_map(|n| n.address.rsplit('.').next()?.parse::<u8>().ok());
        let network = if self.topology == Topology::Local { "127.0.0" } else { "10.77.0" };
        let address = format!("{network}.{}", numbers.fold(20, u8::max) + 1);
        let file = self.dir.join("join").display().to_string();
        let out: &[&str] = if self.topology == Topology::Local { &[] } else { &["--out", &file] };
        self.change_members(&[change, &["--address", &address], out].concat())?;
        self.forget(name)?;
        self.nodes.push(Node { name: name.to_owned(), address: address.clone(), dir: self.dir.join(name) });
        self.nodes.sort_by(|a, b| a.name.cmp(&b.name));
        if let Network::Switched(switch) = &mut self.network {
            switch.plug_in(name, &address)?;
            let mut join = switch.namespace(name).command(self.trine.as_os_str());
            run(join.args(["node", "join", &file, "--timeout", &HEALTHY_WITHIN.as_secs().to_string()]))?;
            fs::remove_file(&file)?;
        }
        Ok(())
    }

    fn change_members(&self, change: &[&str]) -> Result<()> {
        let timeout = HEALTHY_WITHIN.as_secs().to_string();
        let arguments = [&["node"], change, &["--yes", "--timeout", &timeout]].concat();
        if self.topology == Topology::Local {
            return self.local(&arguments).map(drop);
        }
        let source = self.nodes.iter().find(|n| self.agent(&n.name).is_ok()).context("no node runs")?;
        run(self.command().args(arguments).arg("--config").arg(self.config(&source.name))).map(drop)
    }

    /// Takes a machine that has left the cluster out of the test.
    ///
    /// # Errors
    /// Its folder can't be moved.
    pub fn forget(&mut self, name: &str) -> Result<()> {
        if self.topology == Topology::Network && self.nodes.iter().any(|n| n.name == name) {
            self.kill_nodes(&[name])?;
            let _ = trine_volume::detach_stale_mounts(&self.node(name).data());
            self.remove_disks(name);
            fs::create_dir_all(self.dir.join("removed"))?;
            let mut places = (1..1000).map(|number| self.dir.join(format!("removed/{name}-{number}")));
            fs::rename(&self.node(name).dir, places.find(|place| !place.exists()).context("no free name")?)?;
        }
        self.nodes.retain(|n| n.name != name);
        Ok(())
    }
}
