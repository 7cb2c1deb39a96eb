//! Disconnects and metadata.

use hyper::{HeaderMap, Method};
use serde::Serialize;

use super::{ApiRequest, Client, Error, encoded, header, json, query};
use switchboard_wire::http::{DisconnectAnswer, DisconnectBody, ErrorCode, MetaAnswer};

impl Client {
    /// Closes the connections of a user, and waits until they are gone.
    ///
    /// # Errors
    /// See [`Error`]. A user without connections is no error.
    pub async fn disconnect(
        &self,
        user: &str,
        how: &DisconnectBody,
    ) -> Result<DisconnectAnswer, Error> {
        let path = format!("/v1/users/{}/disconnect", encoded(user));
        self.ask(&ApiRequest {
            method: Method::POST,
            path,
            body: json(how)?,
            is_repeatable: true,
            ..self.base_request()
        })
        .await
    }

    /// Closes one connection with this code, from 4000 to 4999. Returns whether it existed.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn disconnect_connection(
        &self,
        id: &str,
        code: u16,
        reason: Option<&str>,
    ) -> Result<bool, Error> {
        let query = query(&[("code", Some(&code.to_string())), ("reason", reason)]);
        let path = format!("/v1/connections/{}{query}", encoded(id));
        let call = ApiRequest {
            method: Method::DELETE,
            path,
            ..self.base_request()
        };

        match self.apis.send(&call).await {
            Ok(_) => Ok(true),
            Err(error)
                if matches!(error.code(), Some(ErrorCode::NotFound | ErrorCode::Offline)) =>
            {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Replaces the metadata of a connection with a JSON object.
    ///
    /// # Errors
    /// [`Error::Refused`] with the code `fenced` if `if_version` is given and the metadata has
    /// another version. See [`Error`] for the others.
    pub async fn set_meta(
        &self,
        connection: &str,
        meta: &impl Serialize,
        if_version: Option<u32>,
    ) -> Result<MetaAnswer, Error> {
        let path = format!("/v1/connections/{}/meta", encoded(connection));
        let headers = match if_version {
            Some(version) => header("if-match", &format!("\"{version}\""))?,
            None => HeaderMap::new(),
        };

        self.ask(&ApiRequest {
            method: Method::PUT,
            path,
            body: json(meta)?,
            headers,
            ..self.base_request()
        })
        .await
    }
}
