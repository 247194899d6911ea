//! gRPC's standard services: health, and reflection in both versions. They need no credentials.

use std::convert::Infallible;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures_util::stream;
use hyper::body::Incoming;
use tokio_util::sync::CancellationToken;
use tonic::codegen::Service as TowerService;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{self, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tonic_reflection::server::Builder;

use super::call::{Call, Responding};
use super::connection::Connection;
use super::request::RequestStream;
use crate::backend::{Backend, BoxFuture};
use crate::proto;
use crate::service::Responses;

/// What these servers allocate for a call: tonic's default buffers, and a queued response.
const BUFFER_BYTES_PER_CALL: usize = 32 * 1024;

/// How often a watch looks whether the back end is ready.
const READINESS_INTERVAL: Duration = Duration::from_secs(1);

/// The names that a health check may ask for. The empty one stands for the server.
const SERVICES: [&str; 2] = ["", "apache.rocketmq.v2.MessagingService"];

/// A server of tonic without its type.
type Server = Box<dyn Fn(Call, http::Uri) -> Responding + Send + Sync>;

static REFLECTION_V1: LazyLock<Option<Server>> = LazyLock::new(|| descriptors().build_v1().ok().map(boxed));
static REFLECTION_V1_ALPHA: LazyLock<Option<Server>> = LazyLock::new(|| descriptors().build_v1alpha().ok().map(boxed));

/// Starts a call that is not for the messaging service.
pub(super) fn dispatch(connection: &Arc<Connection>, request: http::Request<Incoming>) -> Responding {
    let uri = request.uri().clone();
    let call = Call::new(connection, None, request);
    let reflection = match uri.path().split('/').nth(1) {
        Some(health_server::SERVICE_NAME) => {
            return forward(call, uri, HealthServer::new(Health::of(connection)));
        }
        Some("grpc.reflection.v1.ServerReflection") => REFLECTION_V1.as_ref(),
        Some("grpc.reflection.v1alpha.ServerReflection") => REFLECTION_V1_ALPHA.as_ref(),
        _ => None,
    };
    match reflection {
        Some(server) => server(call, uri),
        None => call.reject(Status::unimplemented("unknown method").into_http()),
    }
}

fn descriptors() -> Builder<'static> {
    Builder::configure()
        .register_encoded_file_descriptor_set(proto::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

/// The servers that tonic generates.
trait Generated:
    TowerService<http::Request<RequestStream>, Future = BoxFuture<'static, Result<Encoded, Infallible>>>
    + Clone
    + Send
    + Sync
    + 'static
{
}

impl<S> Generated for S where
    S: TowerService<http::Request<RequestStream>, Future = BoxFuture<'static, Result<Encoded, Infallible>>>
        + Clone
        + Send
        + Sync
        + 'static
{
}

type Encoded = http::Response<tonic::body::Body>;

fn boxed(server: impl Generated) -> Server {
    Box::new(move |call, uri| forward(call, uri, server.clone()))
}

fn forward(call: Call, uri: http::Uri, mut server: impl Generated) -> Responding {
    call.forward(BUFFER_BYTES_PER_CALL, move |mut request| {
        *request.uri_mut() = uri;
        let responding = server.call(request);
        async { responding.await.unwrap_or_else(|never| match never {}) }
    })
}

/// Serving from when the back end is ready until the shutdown.
#[derive(Clone)]
struct Health {
    backend: Arc<dyn Backend>,
    draining: CancellationToken,
}

#[tonic::async_trait]
impl health_server::Health for Health {
    type WatchStream = Responses<HealthCheckResponse>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        match self.status(request.get_ref()) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
            status => Ok(Response::new(HealthCheckResponse { status: status.into() })),
        }
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let watch = (self.clone(), request.into_inner(), None);
        let statuses = stream::unfold(watch, |(health, request, last)| async move {
            while last == Some(health.status(&request)) {
                health.draining.run_until_cancelled(tokio::time::sleep(READINESS_INTERVAL)).await;
                if health.draining.is_cancelled() && last != Some(ServingStatus::Serving) {
                    return None;
                }
            }
            let status = health.status(&request);
            Some((Ok(HealthCheckResponse { status: status.into() }), (health, request, Some(status))))
        });
        Ok(Response::new(Box::pin(statuses)))
    }
}

impl Health {
    fn of(connection: &Connection) -> Health {
        Health { backend: connection.service.backend.clone(), draining: connection.account.draining().clone() }
    }

    fn status(&self, request: &HealthCheckRequest) -> ServingStatus {
        match SERVICES.contains(&request.service.as_str()) {
            false => ServingStatus::ServiceUnknown,
            true if self.draining.is_cancelled() || !self.backend.is_ready() => ServingStatus::NotServing,
            true => ServingStatus::Serving,
        }
    }
}
