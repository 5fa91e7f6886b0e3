// Package httpapi serves muster's gRPC API as JSON under /v1, and holds what all HTTP handlers of
// the admin port share: credentials, limits, status codes and the OpenAPI document.
//
// A handler decides nothing about access. It calls the gRPC services over an in-memory connection
// with the context of [Outgoing], so that authentication, authorization, quotas and the audit are
// those of gRPC clients. Credentials come only from headers that a browser never adds by itself, and
// no response allows cross-origin reads, so other sites can neither forge requests nor gain by DNS
// rebinding.
//
// The table in routes.go maps URLs to methods. Requests, responses and the OpenAPI document follow
// from it and from the protos' descriptors, with grpc-gateway's runtime and no generated code.
package httpapi
