//! Calls about online endpoints, and requests to them.

use crate::client::Client;
use crate::error::ClientError;
use crate::request::segment;
use std::io::{self, Read};
use tidegate_api::{DEPLOYMENT_HEADER, EndpointKey, EndpointStatus, Page, TrafficChange};

impl Client {
    pub fn endpoints(&self) -> Result<Page<EndpointStatus>, ClientError> {
        self.get("/endpoints:status", &[])
    }

    pub fn endpoint(&self, name: &str) -> Result<EndpointStatus, ClientError> {
        self.get(&format!("/endpoints/{}/status", segment(name)), &[])
    }

    pub fn set_traffic(&self, name: &str, change: &TrafficChange) -> Result<EndpointStatus, ClientError> {
        self.post(&format!("/endpoints/{}/traffic", segment(name)), &[], change)
    }

    pub fn create_endpoint_key(&self, name: &str) -> Result<EndpointKey, ClientError> {
        self.post(&format!("/endpoints/{}/keys", segment(name)), &[], &serde_json::json!({}))
    }

    pub fn revoke_endpoint_key(&self, name: &str, id: &str) -> Result<(), ClientError> {
        self.delete(&format!("/endpoints/{}/keys/{}", segment(name), segment(id)), &[])
    }

    pub fn delete_endpoint(&self, name: &str) -> Result<(), ClientError> {
        self.delete(&format!("/endpoints/{}", segment(name)), &[])
    }

    /// The name is `ENDPOINT.NAME`.
    pub fn delete_deployment(&self, name: &str) -> Result<(), ClientError> {
        self.delete(&format!("/deployments/{}", segment(name)), &[])
    }

    /// Applies the former version of the deployment `ENDPOINT.NAME` again.
    pub fn roll_back_deployment(&self, name: &str) -> Result<EndpointStatus, ClientError> {
        self.post(&format!("/deployments/{}/rollback", segment(name)), &[], &serde_json::json!({}))
    }

    /// Sends a request with the user's token to the server in use, and returns the status and the body as it arrives. It is never
    /// repeated, since a model may have computed it.
    pub fn invoke(
        &self,
        endpoint: &EndpointStatus,
        deployment: Option<&str>,
        (content_type, body): (&str, &[u8]),
    ) -> io::Result<(u16, impl Read + use<>)> {
        let mut request = self.sender.agent.post(self.current_server().to_owned() + &endpoint.scoring_path);
        request = request.header("authorization", format!("Bearer {}", self.token().unwrap_or_default()));
        if let Some(deployment) = deployment {
            request = request.header(DEPLOYMENT_HEADER, deployment);
        }
        let response = request.content_type(content_type).send(body).map_err(ureq::Error::into_io)?;
        Ok((response.status().as_u16(), response.into_body().into_reader()))
    }
}
