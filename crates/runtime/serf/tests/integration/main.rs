//! Tests of gossip pools with sockets, through the public interface.

mod garbage;
mod pool;
