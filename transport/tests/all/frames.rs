//! Frame tests: properties, damaged streams, and allocated memory.

mod hostile;
mod memory;
mod message;
mod property;
mod seeds;
