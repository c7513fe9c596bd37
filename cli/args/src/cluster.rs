//! Makes a leader known to RocketMQ slaves, and a slave known to consumers.
//!
//! Slaves get the address of their master from a name server, and copy its topics. Consumers pull
//! from whatever is registered as a master, and a name server takes topics only from masters. So
//! there are two registrations: the leader as the master of the slaves' broker name, without
//! topics, and a slave as the master of a second name, with the topics.
//!
//! A name server removes a registration when the connection that made it ends. One of RocketMQ 5
//! then takes the topics of a slave for the slaves' broker name, and the next leader removes them.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use clap::{ArgGroup, Args};
use serde_json::{Value, json};
use spanlog::Store;
use spanlog::report::{Replication, ReplicationState};

use crate::broker::consumer_offsets::parse_object;
use crate::broker::topics::{TABLE, Topics};
use crate::remoting::{Connection, SUCCESS};

/// Time between two checks for changes.
const POLL: Duration = Duration::from_millis(200);

/// Pause after a failure.
const RETRY: Duration = Duration::from_secs(1);

const GET_ALL_TOPIC_CONFIG: u32 = 21;
const REGISTER_BROKER: u32 = 103;
const GET_BROKER_CLUSTER_INFO: u32 = 106;
const DELETE_TOPIC_IN_NAMESRV: u32 = 216;
const GET_TOPICS_BY_CLUSTER: u32 = 224;
const REQUEST_CODE_NOT_SUPPORTED: u32 = 3;

/// The permission of a topic for which producers get no route.
const READ_ONLY: u32 = 4;

/// A topic that all brokers have.
const SELF_TEST: &str = "SELF_TEST_TOPIC";

/// Time after which a registration is repeated, in seconds.
const PERIOD_SECONDS: u64 = 5;

/// Distances below a master's HA port of its main port, and of the port that slaves ask for topics.
const MAIN_PORT: u16 = 1;
const TOPICS_PORT: u16 = 3;

/// The options for a RocketMQ cluster.
#[derive(Args, Debug)]
#[command(next_help_heading = "RocketMQ name servers")]
#[command(group(ArgGroup::new("name").args(["broker_name", "group"]).multiple(true)))]
pub struct ClusterArgs {
    /// Register with this name server, so that slaves find the leader and consumers find a slave;
    /// repeat the option for several. The leader also listens 3 ports below --peer-listen
    #[arg(long = "name-server", value_name = "HOST:PORT", requires = "name")]
    name_servers: Vec<String>,
    /// The brokerName of the slaves. Consumers see the queues under NAME-read [default: that of
    /// --group]
    #[arg(long, value_name = "NAME", requires = "name_servers")]
    broker_name: Option<String>,
    /// The brokerClusterName of the slaves
    #[arg(long, value_name = "NAME", default_value = "DefaultCluster")]
    cluster: String,
}

/// The registrations with one name server.
struct Registrar<'a> {
    store: &'a Store,
    name_server: &'a str,
    cluster: &'a str,
    name: &'a str,
    /// The connections of the leader's registration and of the slave's.
    held: [Option<Connection>; 2],
    /// When both were last registered, and the leader's address at that time.
    last: Option<(Instant, Option<SocketAddr>)>,
}

impl ClusterArgs {
    /// Returns true if the store is to be registered.
    pub fn is_given(&self) -> bool {
        !self.name_servers.is_empty()
    }

    /// Returns the name of the cluster.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Returns the name of the broker, if it is given.
    pub fn broker_name(&self) -> Option<&str> {
        self.broker_name.as_deref()
    }

    /// Keeps the store registered while `run` runs.
    pub fn while_registered<T>(&self, store: &Store, run: impl FnOnce() -> T) -> T {
        let name = self.broker_name.clone().or_else(|| store.options().group.clone());
        let Some(name) = name.as_ref().filter(|_| self.is_given()) else { return run() };
        let cluster = &self.cluster;
        let is_done = &AtomicBool::new(false);
        thread::scope(|scope| {
            for name_server in &self.name_servers {
                let mut registrar = Registrar {
                    store,
                    name_server,
                    cluster,
                    name,
                    held: Default::default(),
                    last: Default::default(),
                };
                let what = format!("register with {name_server}");
                scope.spawn(move || repeat(&what, is_done, || registrar.step()));
            }
            let mut listener = None;
            let step = move || serve_topics(store, &mut listener);
            scope.spawn(move || repeat("send the topics to a slave", is_done, step));
            let outcome = run();
            is_done.store(true, Ordering::Relaxed);
            outcome
        })
    }
}

/// Calls `step` until `is_done` is set. Logs its errors, except for repetitions.
fn repeat(what: &str, is_done: &AtomicBool, mut step: impl FnMut() -> io::Result<()>) {
    let mut last = None;
    while !is_done.load(Ordering::Relaxed) {
        let problem = step().err().map(|error| error.to_string());
        if let Some(problem) = problem.as_ref().filter(|_| problem != last) {
            log::warn!("cannot {what}: {problem}");
        }
        sleep(if problem.is_some() { RETRY } else { POLL });
        last = problem;
    }
}

/// Returns the address on which the store listens, if it is the leader.
fn leader_address(report: &Replication) -> Option<SocketAddr> {
    report.address.as_ref().filter(|_| report.state == ReplicationState::Leading)?.parse().ok()
}

fn below(address: SocketAddr, distance: u16) -> SocketAddr {
    SocketAddr::new(address.ip(), address.port().saturating_sub(distance))
}

impl Registrar<'_> {
    fn step(&mut self) -> io::Result<()> {
        let report = self.store.replication().map_err(io::Error::other)?;
        let leader = leader_address(&report);
        let epoch = report.epoch;
        let is_recent = |at: Instant| at.elapsed().as_secs() < PERIOD_SECONDS;
        if self.last.is_some_and(|(at, address)| is_recent(at) && address == leader) {
            return Ok(());
        }
        // A new connection replaces the old one, so that the name server may restart.
        self.held[0] = leader.map(|address| self.register_leader(address, epoch)).transpose()?;
        // Before the first promotion, the slaves may belong to a real master.
        self.held[1] = if epoch > 0 { self.register_slave()? } else { None };
        self.last = Some((Instant::now(), leader));
        if leader.is_some() && self.held[1].is_some() {
            self.remove_dead_routes()?;
        }
        Ok(())
    }

    fn connect(&self) -> io::Result<Connection> {
        Connection::open(self.name_server, self.store.options().peer_timeout)
    }

    fn register_leader(&self, mut address: SocketAddr, epoch: u64) -> io::Result<Connection> {
        let connection = self.connect()?;
        if address.ip().is_unspecified() {
            address.set_ip(connection.0.local_addr()?.ip());
        }
        let addresses = [below(address, MAIN_PORT), address].map(|address| address.to_string());
        let mut topics = versioned(&json!({}));
        // RocketMQ 5 then ignores a deposed leader that has not noticed its successor.
        topics["dataVersion"]["stateVersion"] = epoch.into();
        self.register(connection, self.name, &addresses, &topics)
    }

    /// Registers the slave with the lowest id, if there is one.
    fn register_slave(&self) -> io::Result<Option<Connection>> {
        let mut connection = self.connect()?;
        let info = ask(&mut connection, GET_BROKER_CLUSTER_INFO, &json!({}))?;
        let brokers = info["brokerAddrTable"][self.name]["brokerAddrs"].as_object();
        let slaves = brokers.into_iter().flatten().filter_map(|(id, address)| {
            Some((
                id.parse::<u64>().ok().filter(|&id| id > 0)?,
                address.as_str()?.rsplit_once(':')?,
            ))
        });
        let Some((_, (host, port))) = slaves.min() else { return Ok(None) };
        // A name server identifies a broker by the text of its address. The zero changes only that.
        let addresses = [format!("{host}:0{port}"), String::new()];
        let mut table = topics(self.store)?;
        // RocketMQ 5 ignores a first registration with exactly one topic.
        table[SELF_TEST] = json!({"topicName": SELF_TEST, "readQueueNums": 1});
        for topic in table.as_object_mut().into_iter().flat_map(|table| table.values_mut()) {
            topic.as_object_mut().map(|topic| topic.insert("perm".into(), READ_ONLY.into()));
        }
        let name = format!("{}-read", self.name);
        self.register(connection, &name, &addresses, &versioned(&table)).map(Some)
    }

    /// Removes the topics of the leader's broker name, whose master answers no client.
    ///
    /// A name server only deletes a topic for a whole cluster. So the name is also entered into a
    /// cluster of its own, and all other brokers keep their routes.
    fn remove_dead_routes(&self) -> io::Result<()> {
        let mut connection = self.connect()?;
        let info = ask(&mut connection, GET_BROKER_CLUSTER_INFO, &json!({}))?;
        // Older name servers lack this field. Some of them would delete a topic in all clusters.
        if info["brokerAddrTable"][self.name]["enableActingMaster"].is_null() {
            return Ok(());
        }
        let cluster = format!("{}-routes", self.name);
        if info["clusterAddrTable"][&cluster].is_null() {
            // The name server refuses an unknown broker with one topic, but keeps its cluster.
            let fields = json!({
                "clusterName": cluster,
                "brokerName": self.name,
                "brokerId": i64::MAX.to_string(),
                "brokerAddr": "0.0.0.0:0",
                "haServerAddr": "",
                "compressed": "false",
                "bodyCrc32": "0",
            });
            let topics = versioned(&json!({SELF_TEST: {"topicName": SELF_TEST}}));
            drop(connection.call(REGISTER_BROKER, &fields, &registration(&topics)));
        }
        let found = ask(&mut connection, GET_TOPICS_BY_CLUSTER, &json!({"cluster": cluster}))?;
        for topic in found["topicList"].as_array().into_iter().flatten() {
            let fields = json!({"topic": topic, "clusterName": cluster});
            connection.call(DELETE_TOPIC_IN_NAMESRV, &fields, &[])?;
        }
        Ok(())
    }

    /// Registers a master with its main address, its HA address and its topics.
    fn register(
        &self,
        mut connection: Connection,
        name: &str,
        [address, ha_address]: &[String; 2],
        topics: &Value,
    ) -> io::Result<Connection> {
        let fields = json!({
            "clusterName": self.cluster,
            "brokerName": name,
            "brokerId": "0",
            "brokerAddr": address,
            "haServerAddr": ha_address,
            "compressed": "false",
            "bodyCrc32": "0",
        });
        connection.call(REGISTER_BROKER, &fields, &registration(topics)).map(|_| connection)
    }
}

/// Returns the body of a registration.
fn registration(topics: &Value) -> Vec<u8> {
    json!({"topicConfigSerializeWrapper": topics, "filterServerList": []}).to_string().into_bytes()
}

/// Sends a request whose response is an object.
fn ask(connection: &mut Connection, code: u32, fields: &Value) -> io::Result<Value> {
    let body = connection.call(code, fields, &[])?;
    let invalid = |_| io::Error::other(format!("invalid response to request {code}"));
    parse_object(&body).map(Value::from).map_err(invalid)
}

fn topics(store: &Store) -> io::Result<Value> {
    store.refresh().map_err(io::Error::other)?;
    Ok(Value::from(Topics::of(store).map_err(io::Error::other)?.content)[TABLE].take())
}

/// Adds a version to a table of topics. Receivers compare it only for equality.
fn versioned(table: &Value) -> Value {
    let mut hasher = DefaultHasher::new();
    table.to_string().hash(&mut hasher);
    json!({TABLE: table, "dataVersion": {"timestamp": 0, "counter": hasher.finish() >> 1}})
}

/// Listens while the store is the leader, and answers one request of one waiting connection.
fn serve_topics(store: &Store, listener: &mut Option<TcpListener>) -> io::Result<()> {
    let Some(address) = leader_address(&store.replication().map_err(io::Error::other)?) else {
        *listener = None;
        return Ok(());
    };
    let listener = match listener {
        Some(listener) => listener,
        None => listener.insert(listen(below(address, TOPICS_PORT))?),
    };
    let (stream, from) = match listener.accept() {
        Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
        accepted => accepted?,
    };
    if !store.options().peer_allow_plain.contains(from.ip()) {
        log::debug!("refused a connection from {from}: the address is not allowed");
        return Ok(());
    }
    let mut connection = Connection::new(stream, store.options().peer_timeout)?;
    let (request, _) = connection.receive()?;
    if request["code"] != GET_ALL_TOPIC_CONFIG {
        return connection.respond(&request, REQUEST_CODE_NOT_SUPPORTED, &[]);
    }
    connection.respond(&request, SUCCESS, versioned(&topics(store)?).to_string().as_bytes())
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let failed = |error| io::Error::other(format!("cannot listen on {address}: {error}"));
    let listener = TcpListener::bind(address).map_err(failed)?;
    listener.set_nonblocking(true).map(|()| listener)
}
