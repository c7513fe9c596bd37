//! Opens stores that were written by RocketMQ and compares their contents with what RocketMQ
//! returned. `tests/golden/README.md` describes the stores. Every test works on an unpacked copy.
//! Where RocketMQ loses messages, the test checks that spanlog does not.

mod answers;
mod corrupt;
mod intact;
mod lookups;
mod offline;
mod parked;
mod verify;
