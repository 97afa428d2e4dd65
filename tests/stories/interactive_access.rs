//! The way into a run: its shell, its files and its services.

mod clients;
mod revocation;
mod services;
