//! A network between two nodes that a test can stall or cut.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

/// Forwards the connections to its address until it is dropped.
pub struct Link {
    pub address: String,
    shared: Arc<(Mutex<Traffic>, Condvar)>,
}

#[derive(Default)]
struct Traffic {
    is_stalled: bool,
    is_cut: bool,
    /// The time that each 8 KiB take.
    delay: Duration,
    sockets: Vec<Arc<TcpStream>>,
    requests: Vec<u8>,
    forwarded_bytes: u64,
}

impl Link {
    pub fn to(target: &str) -> Self {
        let address = super::new_address();
        let listener = TcpListener::bind(&address).unwrap();
        let link = Self { address, shared: Arc::default() };
        let shared = Arc::clone(&link.shared);
        let target = target.to_owned();
        thread::spawn(move || {
            for client in listener.incoming().flatten().map(Arc::new) {
                let mut traffic = shared.0.lock().unwrap();
                if traffic.is_cut {
                    return;
                }
                let Ok(server) = TcpStream::connect(&target).map(Arc::new) else { continue };
                for (from, to, is_request) in [(&client, &server, true), (&server, &client, false)]
                {
                    let ends = [Arc::clone(from), Arc::clone(to)];
                    let shared = Arc::clone(&shared);
                    traffic.sockets.push(Arc::clone(from));
                    thread::spawn(move || forward(&shared, &ends, is_request));
                }
            }
        });
        link
    }

    /// Delays all bytes, or passes them on again. Both nodes still believe that they are connected.
    pub fn set_stalled(&self, is_stalled: bool) {
        self.shared.0.lock().unwrap().is_stalled = is_stalled;
        self.shared.1.notify_all();
    }

    /// Limits the bandwidth to 8 KiB within this time.
    pub fn set_delay(&self, delay: Duration) {
        self.shared.0.lock().unwrap().delay = delay;
    }

    /// Returns all bytes that were sent to the target.
    pub fn requests(&self) -> Vec<u8> {
        self.shared.0.lock().unwrap().requests.clone()
    }

    /// Returns the number of bytes that were sent in both directions.
    pub fn forwarded_bytes(&self) -> u64 {
        self.shared.0.lock().unwrap().forwarded_bytes
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        let mut traffic = self.shared.0.lock().unwrap();
        traffic.is_cut = true;
        traffic.sockets.iter().for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
        drop(traffic);
        self.set_stalled(false);
        // Wakes the thread that accepts connections.
        drop(TcpStream::connect(&self.address));
    }
}

fn forward(shared: &(Mutex<Traffic>, Condvar), [from, to]: &[Arc<TcpStream>; 2], is_request: bool) {
    let mut bytes = [0; 8192];
    drop(to.set_nodelay(true));
    while let Ok(len @ 1..) = from.as_ref().read(&mut bytes) {
        let traffic = shared.0.lock().unwrap();
        let mut traffic = shared.1.wait_while(traffic, |traffic| traffic.is_stalled).unwrap();
        if is_request {
            traffic.requests.extend(&bytes[..len]);
        }
        traffic.forwarded_bytes += len as u64;
        let delay = traffic.delay;
        drop(traffic);
        thread::sleep(delay);
        if to.as_ref().write_all(&bytes[..len]).is_err() {
            break;
        }
    }
    drop(to.shutdown(Shutdown::Both));
}
