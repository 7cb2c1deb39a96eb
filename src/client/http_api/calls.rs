//! Calls: a request for exactly one connected client, and its answer.

use std::time::Duration;

use hyper::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::{RawValue, to_raw_value};
use switchboard_deadline::Deadline;
use switchboard_wire::http::{CallBody, CallResponse, HandlerError};

use super::{ApiRequest, Client, Error, To, encoded, json, read};

/// Maximum of both waits.
const LONGEST: Duration = Duration::from_millis(CallBody::MS_MAX);

/// Time beyond both waits that an API may take for reads of the directory and for a late gateway.
const API_MARGIN: Duration = Duration::from_secs(10);

/// Request for one client, with its options.
///
/// ```
/// use std::time::Duration;
/// use switchboard_client::Call;
///
/// # fn main() -> Result<(), switchboard_client::Error> {
/// let reset = Call::new("reset").json(&true)?.wait_for_connection(Duration::from_secs(15));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Call {
    body: CallBody,
    wait: Duration,
}

impl Call {
    /// Call for the handler of this event, with the data `null`.
    pub fn new(event: impl Into<String>) -> Self {
        let mut body = CallBody::default();
        body.event = event.into();
        Self {
            body,
            wait: Duration::ZERO,
        }
    }

    /// Sets the data.
    ///
    /// # Errors
    /// If the value has no JSON form.
    pub fn json(mut self, value: &impl Serialize) -> Result<Self, Error> {
        let data = to_raw_value(value)
            .map_err(|error| Error::argument(format!("data: no JSON form: {error}")))?;
        self.body.data = Some(data);
        Ok(self)
    }

    /// Accepts only a connection of this device. Further uses add devices.
    #[must_use]
    pub fn device(self, device: impl Into<String>) -> Self {
        self.devices([device])
    }

    /// Accepts only a connection of these devices. If there is none, the call is refused.
    #[must_use]
    pub fn devices(mut self, devices: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let named = self.body.devices.get_or_insert_default();
        named.extend(devices.into_iter().map(Into::into));
        self
    }

    /// Waits for a user who is not connected, for at most this time, up to 300 s.
    #[must_use]
    pub fn wait_for_connection(mut self, within: Duration) -> Self {
        self.wait = within;
        self
    }

    /// Sets the maximum wait for the answer, up to 300 s; default 30 s. It follows the wait for a
    /// connection.
    #[must_use]
    pub fn wait_at_most(mut self, within: Duration) -> Self {
        self.body.timeout_ms = Some(millis(within));
        self
    }

    /// Request to one API, with the rest of the wait for a connection.
    fn request(&self, path: &str, wait: Duration, margin: Duration) -> Result<ApiRequest, Error> {
        let mut body = self.body.clone();
        body.wait_ms = Some(millis(wait));

        let timeout = Duration::from_millis(body.timeout_ms.unwrap_or(CallBody::TIMEOUT_MS));
        let within = wait.saturating_add(timeout).saturating_add(margin);
        Ok(ApiRequest {
            method: Method::POST,
            path: path.to_owned(),
            body: json(&body)?,
            within,
            ..ApiRequest::default()
        })
    }
}

/// Answer of a client whose handler has succeeded.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Answer {
    /// Result of the handler.
    pub reply: Box<RawValue>,
    /// Connection that has answered.
    pub connection: String,
    /// Name of its gateway.
    pub gateway: String,
    /// Revision at which the connection was granted. A later connection has a higher one.
    pub granted: u64,
}

impl Answer {
    /// Reads the reply.
    ///
    /// # Errors
    /// If the reply has another form.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        serde_json::from_str(self.reply.get())
    }
}

/// Reason why a call has no reply.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The client has answered with an error.
    #[error("connection {connection} answered with the error {}: {}", .error.code, .error.message)]
    Handler {
        /// Code, message and data of the client.
        error: HandlerError,
        /// Connection that has answered.
        connection: String,
    },
    /// There is no answer. The client has not got the call, unless this is [`Error::Unknown`].
    #[error(transparent)]
    Failed(#[from] Error),
}

impl Client {
    /// Calls the one connection of a user, or a connection. The call runs at most once: it goes to
    /// the next API only if it surely has not reached the client. Dropping the future gives the
    /// call up, and the client is told.
    ///
    /// # Errors
    /// See [`CallError`]. A user with several connections, and a client that takes no calls, are an
    /// [`Error::Refused`] with the code `conflict`.
    pub async fn call(&self, to: To<'_>, call: &Call) -> Result<Answer, CallError> {
        let CallResponse {
            reply,
            error,
            connection,
            gateway,
            granted,
            ..
        } = self.call_response(to, call).await?;
        match error {
            Some(error) => Err(CallError::Handler { error, connection }),
            None => Ok(Answer {
                reply: reply.unwrap_or_default(),
                connection,
                gateway,
                granted,
            }),
        }
    }

    /// Like [`call`](Self::call), and returns all fields of the response, also beside an error of
    /// the client's handler.
    ///
    /// # Errors
    /// Those of [`CallError::Failed`].
    pub async fn call_response(&self, to: To<'_>, call: &Call) -> Result<CallResponse, Error> {
        let path = match to {
            To::User(user) => format!("/v1/users/{}/call", encoded(user)),
            To::Connection(id) => format!("/v1/connections/{}/call", encoded(id)),
            To::Topic(_) | To::Everybody => {
                return Err(Error::argument("a call is for a user or a connection"));
            }
        };
        self.send_call(&path, call).await
    }

    async fn send_call(&self, path: &str, call: &Call) -> Result<CallResponse, Error> {
        let timeout = Duration::from_millis(call.body.timeout_ms.unwrap_or(0));
        if call.wait.max(timeout) > LONGEST {
            return Err(Error::argument(format!(
                "each wait of a call is at most {LONGEST:?}"
            )));
        }

        let wait = Deadline::after(call.wait);
        let mut failures = Vec::new();
        let mut retry_after = None;
        for api in self.apis.turns() {
            let request = call.request(path, wait.left(), self.within + API_MARGIN)?;
            match self.apis.send_to(api, &request).await {
                Ok(response) => return read(&request, &response),
                Err(Error::Unavailable {
                    why,
                    retry_after: pause,
                }) => {
                    retry_after = retry_after.max(pause);
                    failures.push(why);
                }
                // A fault of the server does not show what became of the call.
                Err(Error::Refused {
                    status: 500..,
                    body,
                }) => {
                    return Err(Error::Unknown {
                        why: body.error.message,
                    });
                }
                Err(settled) => return Err(settled),
            }
        }

        Err(Error::Unavailable {
            why: failures.join("; "),
            retry_after,
        })
    }
}

/// Milliseconds of a time, rounded up.
fn millis(time: Duration) -> u64 {
    time.as_micros()
        .div_ceil(1000)
        .try_into()
        .unwrap_or(u64::MAX)
}
