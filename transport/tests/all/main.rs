//! Tests of frames and of links over real sockets.

mod frames;
mod host_list;
mod links;
