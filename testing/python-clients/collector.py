"""collector.py PORT: an OTLP collector that limits the age of its connections, and prints each point of a sum."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
    ExportMetricsServiceResponse,
)

import grpc

SERVICE = "opentelemetry.proto.collector.metrics.v1.MetricsService"
MAX_CONNECTION_AGE_MILLIS = 100
RESPONSE_DELAY_SECONDS = 0.01


def export(request: ExportMetricsServiceRequest, _: object) -> ExportMetricsServiceResponse:
    for resource in request.resource_metrics:
        for metric in (metric for scope in resource.scope_metrics for metric in scope.metrics):
            for point in metric.sum.data_points:
                topics = [pair.value.string_value for pair in point.attributes if pair.key == "topic"]
                print(metric.name, *topics, point.as_int, flush=True)
    time.sleep(RESPONSE_DELAY_SECONDS)
    return ExportMetricsServiceResponse()


def main() -> None:
    method = grpc.unary_unary_rpc_method_handler(
        export, ExportMetricsServiceRequest.FromString, ExportMetricsServiceResponse.SerializeToString
    )
    handler = grpc.method_handlers_generic_handler(SERVICE, {"Export": method})
    options = [("grpc.max_connection_age_ms", MAX_CONNECTION_AGE_MILLIS)]
    server = grpc.server(ThreadPoolExecutor(1), [handler], options=options)
    server.add_insecure_port(f"127.0.0.1:{sys.argv[1]}")
    server.start()
    print("listening", flush=True)
    server.wait_for_termination()


if __name__ == "__main__":
    main()
