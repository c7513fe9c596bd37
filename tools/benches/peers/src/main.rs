//! The worker for LMDB, RocksDB and SQLite.

#[path = "../../src/protocol.rs"]
mod protocol;
mod rocksdb;

use std::path::Path;

use heed::byteorder::BigEndian;
use heed::types::{Bytes, U64};
use heed::{Database, Env, EnvFlags, EnvOpenOptions, PutFlags};
use rusqlite::Connection;

use protocol::{Outcome, Peer, STEP, Writers};
use rocksdb::RocksDb;

fn main() -> Outcome<()> {
    protocol::serve(|name, _, dir| {
        std::fs::create_dir_all(dir)?;
        Ok(match name {
            "lmdb" => Box::new(Lmdb::open(dir, STEP)?),
            "lmdb-each" => Box::new(Lmdb::open(dir, 1)?),
            "sqlite" => Box::new(open_sqlite(dir)?),
            _ => {
                let writers = Writers::parse(name, "rocksdb")?;
                Box::new((RocksDb::open(dir, writers.is_durable)?, writers))
            }
        })
    })
}

struct Lmdb {
    env: Env,
    messages: Database<U64<BigEndian>, Bytes>,
    per_transaction: u64,
    next_key: u64,
}

impl Lmdb {
    fn open(dir: &Path, per_transaction: u64) -> Outcome<Self> {
        let mut options = EnvOpenOptions::new();
        options.map_size(32 << 30);
        // SAFETY: no other process opens the environment, and a crash may lose its data.
        let env = unsafe { options.flags(EnvFlags::NO_SYNC | EnvFlags::WRITE_MAP).open(dir)? };
        let mut transaction = env.write_txn()?;
        let messages = env.create_database(&mut transaction, None)?;
        transaction.commit()?;
        Ok(Self { env, messages, per_transaction, next_key: 0 })
    }
}

impl Peer for Lmdb {
    fn write(&mut self, body: &[u8]) -> Outcome<u64> {
        for _ in 0..STEP / self.per_transaction {
            let mut transaction = self.env.write_txn()?;
            for key in self.next_key..self.next_key + self.per_transaction {
                self.messages.put_with_flags(&mut transaction, PutFlags::APPEND, &key, body)?;
            }
            transaction.commit()?;
            self.next_key += self.per_transaction;
        }
        Ok(STEP)
    }

    fn read(&mut self, copy: &mut [u8]) -> Outcome<u64> {
        let transaction = self.env.read_txn()?;
        let mut count = 0;
        for entry in self.messages.iter(&transaction)? {
            copy.copy_from_slice(entry?.1);
            count += 1;
        }
        Ok(count)
    }
}

impl Peer for (RocksDb, Writers) {
    fn write(&mut self, body: &[u8]) -> Outcome<u64> {
        let (db, writers) = &*self;
        writers.run(|count| (0..count).try_for_each(|_| db.put(body)))
    }

    fn read(&mut self, copy: &mut [u8]) -> Outcome<u64> {
        Ok(self.0.scan(copy))
    }
}

fn open_sqlite(dir: &Path) -> Outcome<Connection> {
    let connection = Connection::open(dir.join("messages.db"))?;
    connection.execute_batch(
        "PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF;
         CREATE TABLE messages (id INTEGER PRIMARY KEY, body BLOB NOT NULL);",
    )?;
    Ok(connection)
}

impl Peer for Connection {
    fn write(&mut self, body: &[u8]) -> Outcome<u64> {
        let transaction = self.transaction()?;
        let mut insert = transaction.prepare("INSERT INTO messages (body) VALUES (?)")?;
        for _ in 0..STEP {
            insert.execute([body])?;
        }
        drop(insert);
        transaction.commit()?;
        Ok(STEP)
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
