//! The leaders of all groups, for routing clients.

use spanlog::Result;

use crate::args::EtcdArgs;
use crate::keys::Group;
use crate::session::Session;

/// The last leader that a group has elected. It may have failed since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// Name of the group.
    pub group: String,
    /// Its epoch.
    pub epoch: u64,
    /// The address that the leader has passed to [`Agent::start`](crate::Agent::start).
    pub client_address: Option<String>,
    /// Those of all nodes of the group that are running.
    pub client_addresses: Vec<String>,
}

/// Watches the groups under the prefix until it is dropped.
pub struct Leaders(Session);

impl Leaders {
    /// Starts to watch, without waiting for etcd.
    ///
    /// # Errors
    /// `Invalid` or `Io` if the options or their files cannot be used.
    pub fn watch(args: &EtcdArgs) -> Result<Self> {
        Session::start(args, None).map(Self)
    }

    /// Returns the leaders that etcd has last reported, sorted by group.
    #[must_use]
    pub fn get(&self) -> Vec<Leader> {
        let leaders = self.0.groups().into_iter().filter_map(|(group, view)| {
            let Group { epoch, client_address, .. } = view.group?;
            let nodes = view.nodes.into_values();
            let client_addresses = nodes.filter_map(|node| node.client_address).collect();
            Some(Leader { group, epoch, client_address, client_addresses })
        });
        leaders.collect()
    }

    /// Returns the length of [`Leaders::get`], without copying anything.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.count_groups()
    }
}
