//! The stores written in Rust or C.

use std::io::stdin;
use std::time::Duration;

use commitlog::message::MessageSet;
use commitlog::{CommitLog, LogOptions, ReadLimit};
use heed::byteorder::BigEndian;
use heed::types::{Bytes, U64};
use heed::{Database, Env, EnvFlags, EnvOpenOptions, PutFlags};
use rusqlite::Connection;
use spanlog::{
    Message, Options, Queue, QueueBatch, QueueOffset, QueueOptions, ReadLimits, ReadStatus, Store,
};

use crate::comparison::Outcome;

const TOPIC: &str = "orders-of-europe";
const QUEUES: u32 = 8;

/// Messages per transaction of LMDB and SQLite.
const TRANSACTION: u64 = 1000;

/// An open store.
trait Peer {
    /// Appends the same body `count` times.
    fn append(&mut self, body: &[u8], count: u64) -> Outcome<()>;

    /// Waits until all messages can be read and found by key.
    fn wait_indexed(&mut self) -> Outcome<()> {
        Ok(())
    }

    /// Copies each body to `copy`, and returns the number of messages.
    fn read(&mut self, copy: &mut [u8]) -> Outcome<u64>;
}

/// Executes commands from standard input.
pub fn serve(name: &str) -> Outcome<()> {
    let mut body: Vec<u8> = Vec::new();
    let mut peer: Option<Box<dyn Peer>> = None;
    for line in stdin().lines() {
        let line = line?;
        let (command, rest) = line.split_once(' ').unwrap_or((&line, ""));
        let mut count = 0;
        match (command, &mut peer) {
            ("open", _) => {
                let (len, dir) = rest.split_once(' ').ok_or("open needs a length and a path")?;
                body = (0..len.parse()?).map(|at: u32| (at * at / 7) as u8).collect();
                peer = Some(open(name, dir)?);
            }
            ("append", Some(peer)) => peer.append(&body, rest.parse()?)?,
            ("wait", Some(peer)) => peer.wait_indexed()?,
            ("read", Some(peer)) => count = peer.read(&mut body.clone())?,
            ("close", _) => peer = None,
            _ => return Err(format!("unexpected command: {line}").into()),
        }
        println!("{count}");
    }
    Ok(())
}

fn open(name: &str, dir: &str) -> Outcome<Box<dyn Peer>> {
    Ok(match name {
        "store" => Box::new(Store::open(dir, Options::new())?),
        "store-without-keys" => Box::new(Store::open(dir, Options::new().key_index(false))?),
        "queue" => Box::new(Queue::open(dir, QueueOptions::new().capacity(0))?),
        "commitlog" => Box::new(CommitLog::new(LogOptions::new(dir))?),
        "lmdb" => Box::new(open_lmdb(dir)?),
        "sqlite" => Box::new(open_sqlite(dir)?),
        _ => return Err(format!("unknown store: {name}").into()),
    })
}

impl Peer for Store {
    fn append(&mut self, body: &[u8], count: u64) -> Outcome<()> {
        for number in 0..count {
            let queue = (number % u64::from(QUEUES)) as u32;
            let message = Message::new(TOPIC, queue, body).tags("paid");
            let message = message.keys(&["order-0000012345"]);
            Store::append(self, &message.properties(&[("region", "north-west")]))?;
        }
        Ok(())
    }

    fn wait_indexed(&mut self) -> Outcome<()> {
        Store::wait_indexed(self)?;
        Ok(self.wait_keys_indexed()?)
    }

    fn read(&mut self, copy: &mut [u8]) -> Outcome<u64> {
        let mut count = 0;
        for queue in 0..QUEUES {
            let mut from = QueueOffset::ZERO;
            loop {
                let batch = Store::read(self, TOPIC, queue, from, ReadLimits::default())?;
                if batch.status() != ReadStatus::Found {
                    break;
                }
                for stored in batch.iter() {
                    copy.copy_from_slice(&stored.decode_verified()?.body()?);
                }
                count += batch.len() as u64;
                from = batch.next();
            }
        }
        Ok(count)
    }
}

impl Peer for Queue {
    fn append(&mut self, body: &[u8], count: u64) -> Outcome<()> {
        Ok((0..count).try_for_each(|_| self.push(body).map(drop))?)
    }

    fn read(&mut self, copy: &mut [u8]) -> Outcome<u64> {
        // A new reader starts at the oldest record.
        let reader = self.reader("peers")?;
        let mut batch = QueueBatch::new();
        let mut count = 0;
        while reader.pop_into(&mut batch, 1000, u64::MAX, Duration::ZERO)? > 0 {
            batch.iter().for_each(|record| copy.copy_from_slice(record.payload));
            count += batch.len() as u64;
        }
        self.remove_reader("peers")?;
        Ok(count)
    }
}

impl Peer for CommitLog {
    fn append(&mut self, body: &[u8], count: u64) -> Outcome<()> {
        Ok((0..count).try_for_each(|_| self.append_msg(body).map(drop))?)
    }

    fn read(&mut self, copy: &mut [u8]) -> Outcome<u64> {
        let mut count = 0;
        while count < self.next_offset() {
            let batch = CommitLog::read(self, count, ReadLimit::max_bytes(1 << 20))?;
            batch.iter().for_each(|message| copy.copy_from_slice(message.payload()));
            count += batch.len() as u64;
        }
        Ok(count)
    }
}

type Lmdb = (Env, Database<U64<BigEndian>, Bytes>);

fn open_lmdb(dir: &str) -> Outcome<Lmdb> {
    std::fs::create_dir_all(dir)?;
    let mut options = EnvOpenOptions::new();
    options.map_size(32 << 30);
    // SAFETY: only this process opens the environment, and its data is not needed after a crash.
    let env = unsafe { options.flags(EnvFlags::NO_SYNC | EnvFlags::WRITE_MAP).open(dir)? };
    let mut transaction = env.write_txn()?;
    let messages = env.create_database(&mut transaction, None)?;
    transaction.commit()?;
    Ok((env, messages))
}

impl Peer for Lmdb {
    fn append(&mut self, body: &[u8], count: u64) -> Outcome<()> {
        let (env, messages) = self;
        for _ in 0..count / TRANSACTION {
            let mut transaction = env.write_txn()?;
            let first = messages.len(&transaction)?;
            for key in first..first + TRANSACTION {
                messages.put_with_flags(&mut transaction, PutFlags::APPEND, &key, body)?;
            }
            transaction.commit()?;
        }
        Ok(())
    }

    fn read(&mut self, copy: &mut [u8]) -> Outcome<u64> {
        let transaction = self.0.read_txn()?;
        let mut count = 0;
        for entry in self.1.iter(&transaction)? {
            copy.copy_from_slice(entry?.1);
            count += 1;
        }
        Ok(count)
    }
}

fn open_sqlite(dir: &str) -> Outcome<Connection> {
    std::fs::create_dir_all(dir)?;
    let connection = Connection::open(format!("{dir}/messages.db"))?;
    connection.execute_batch(
        "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
         CREATE TABLE messages (id INTEGER PRIMARY KEY, body BLOB NOT NULL);",
    )?;
    Ok(connection)
}

impl Peer for Connection {
    fn append(&mut self, body: &[u8], count: u64) -> Outcome<()> {
        for _ in 0..count / TRANSACTION {
            let transaction = self.transaction()?;
            let mut insert = transaction.prepare("INSERT INTO messages (body) VALUES (?)")?;
            for _ in 0..TRANSACTION {
                insert.execute([body])?;
            }
            drop(insert);
            transaction.commit()?;
        }
        Ok(())
    }

    fn read(&mut self, copy: &mut [u8]) -> Outcome<u64> {
        let mut select = self.prepare("SELECT body FROM messages ORDER BY id")?;
        let mut rows = select.query([])?;
        let mut count = 0;
        while let Some(row) = rows.next()? {
            copy.copy_from_slice(row.get_ref(0)?.as_blob()?);
            count += 1;
        }
        Ok(count)
    }
}
