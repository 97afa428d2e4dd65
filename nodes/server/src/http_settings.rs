//! The settings for clients in the configuration of a server: address, names and certificate.

use crate::error::{InvalidSetting, ServerError};
use serde::Deserialize;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidegate_controller::load_stored_authority;
use tidegate_gateway::HttpsConfig;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HttpSettings {
    /// The address for clients, unless `--http` is given. Default: `127.0.0.1:8770`.
    pub listen: Option<SocketAddr>,
    /// Host names that clients may use in addition to the machine's own, for example through a tunnel.
    pub names: Vec<String>,
    /// Whether to use HTTPS on loopback addresses too. Other addresses always use HTTPS. Default: `false`.
    pub tls: bool,
    /// A PEM file with a [certificate](./server.md#remote-access) and its chain, for clients that do
    /// not know the cluster's CA. Default: the cluster's own.
    pub certificate: Option<PathBuf>,
    /// A PEM file with the key of `certificate`.
    pub key: Option<PathBuf>,
}

impl HttpSettings {
    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        match (&self.certificate, &self.key) {
            (Some(_), None) => Err(InvalidSetting::NoKey),
            (None, Some(_)) => Err(InvalidSetting::NoCertificate),
            _ => Ok(()),
        }
    }

    pub(crate) fn resolve(&mut self, folder: &Path) {
        for file in [&mut self.certificate, &mut self.key] {
            *file = file.take().map(|file| folder.join(file));
        }
    }

    /// Returns the gateway's HTTPS settings for a controller with the data directory `data`.
    pub(crate) fn https(&self, data: &Path) -> Result<HttpsConfig, ServerError> {
        let authority = load_stored_authority(data).map_err(ServerError::ClusterCertificates)?;
        Ok(HttpsConfig {
            on_loopback: self.tls,
            files: self.certificate.clone().zip(self.key.clone()),
            names: self.names.clone(),
            authority: authority.map(Arc::new),
        })
    }
}
