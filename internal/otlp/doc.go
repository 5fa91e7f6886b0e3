// Package otlp sends log records and spans over HTTP: to an OpenTelemetry collector with [Export], and
// to other log stores with [Target.Post].
//
// Its errors distinguish a store that rejects the data from one that cannot accept it at the moment. They
// keep the cause, and contain neither the request's credentials nor its data.
//
// It encodes OTLP's requests and responses itself, because the package with their messages depends on
// grpc-gateway. Requests for logs and for traces have the same field numbers.
package otlp
