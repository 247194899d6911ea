//! Telemetry: a client's settings and responses in one direction, the server's settings and commands in the other.
//!
//! The response stream does all the work while it is polled, so a client that does not read is not read either.

mod settings;

use std::sync::Arc;

use futures_util::{StreamExt, stream};

use super::sessions::{Commands, Session};
use super::{Responses, Service, namespaces};
use crate::backend::Access;
use crate::proto::telemetry_command::Command;
use crate::proto::{Code, Status, TelemetryCommand};
use crate::{Caller, Error};

/// The limit for a stack trace, which must fit into a remoting frame with JSON's escapes.
const MAX_STACK_TRACE_SIZE: usize = 2 << 20;

impl Service {
    pub(crate) fn telemetry(
        self: &Arc<Self>,
        caller: Caller,
        commands: Responses<TelemetryCommand>,
    ) -> Responses<TelemetryCommand> {
        let call = Box::new(Call { service: self.clone(), caller, incoming: commands, attachment: None });
        Box::pin(
            stream::unfold(Some(call), |call| async {
                let mut call = call?;
                match call.next().await {
                    Ok(command) => command.map(|command| (Ok(*command), Some(call))),
                    Err(status) => Some((Err(status), None)),
                }
            })
            .fuse(),
        )
    }
}

struct Call {
    service: Arc<Service>,
    caller: Caller,
    incoming: Responses<TelemetryCommand>,
    attachment: Option<(Arc<Session>, Commands)>,
}

impl Drop for Call {
    fn drop(&mut self) {
        self.attachment.iter().for_each(|(session, _)| session.on_disconnect());
    }
}

impl Call {
    /// The next command for the client; `None` at the end of the call.
    async fn next(&mut self) -> Result<Option<Box<TelemetryCommand>>, tonic::Status> {
        let Call { service, caller, incoming, attachment } = self;
        let (session, outgoing) = match attachment {
            Some(attachment) => attachment,
            None => attachment.insert(Box::pin(service.attach_stream(caller)).await.map_err(failure)?),
        };
        loop {
            let response = tokio::select! {
                command = outgoing.next() => return Ok(command.map(Box::new)),
                // Boxed, so that an idle call stays small.
                command = incoming.next() => match command {
                    Some(command) => Box::pin(service.handle_command(caller, session, command?)),
                    None => return Ok(None),
                },
            };
            if let Some(response) = response.await.map_err(failure)? {
                return Ok(Some(Box::new(response)));
            }
        }
    }
}

impl Service {
    /// Some SDKs reopen a stream without sending their settings, so a stream joins its session before any arrive.
    async fn attach_stream(&self, caller: &Caller) -> Result<(Arc<Session>, Commands), Error> {
        caller.client_id()?;
        self.backend.authorize(caller, Access { needs: &[], traffic: None }).await?;
        let session = self.sessions.open(caller)?;
        let commands = session.attach();
        Ok((session, commands))
    }

    async fn handle_command(
        &self,
        caller: &mut Caller,
        session: &Arc<Session>,
        mut command: TelemetryCommand,
    ) -> Result<Option<TelemetryCommand>, Error> {
        let awaited = match &mut command.command {
            Some(Command::Settings(settings)) => {
                self.namespaces.qualify(caller, settings)?;
                let mut settings = self.apply_settings(caller, session, std::mem::take(settings)).await?;
                namespaces::unqualify(caller, &mut settings);
                return Ok(Some(TelemetryCommand {
                    status: Some(Status::ok()),
                    command: Some(Command::Settings(settings)),
                }));
            }
            Some(Command::ThreadStackTrace(response)) => {
                if let Some(trace) = &mut response.thread_stack_trace {
                    trace.truncate(trace.floor_char_boundary(MAX_STACK_TRACE_SIZE));
                }
                session.take_awaited(&response.nonce)
            }
            Some(Command::VerifyMessageResult(response)) => session.take_awaited(&response.nonce),
            _ => None,
        };
        if let Some(awaited) = awaited {
            // The request may have timed out.
            let _ = awaited.send(command);
        }
        Ok(None)
    }
}

/// Telemetry is the one call that fails with a gRPC status.
fn failure(error: Error) -> tonic::Status {
    let is_client_error = (Code::BadRequest as i32..Code::InternalError as i32).contains(&error.code.into());
    let code = match error.code {
        Code::Unauthorized => tonic::Code::Unauthenticated,
        Code::TooManyRequests => tonic::Code::ResourceExhausted,
        _ if is_client_error => tonic::Code::InvalidArgument,
        _ => tonic::Code::Internal,
    };
    tonic::Status::new(code, format!("process client telemetryCommand failed. {:.1000}", error.message))
}
