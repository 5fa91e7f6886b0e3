// Package otlp sends log records and spans to an OpenTelemetry collector, as protobuf over HTTP.
//
// It encodes the requests and responses itself, because the package with their messages depends on
// grpc-gateway. Requests for logs and for traces have the same field numbers.
package otlp
