// Package apisixapi serves the Admin API of API7 and APISIX, for their tools and SDKs.
//
// It is an adapter over the gRPC admin API. It has no access to the store and makes no access decisions:
// every request becomes gRPC calls with the caller's key.
//
// Below /groups/GROUP it is exactly APISIX's API, for every client alike. On the other paths, a request with
// gateway_group_id gets API7's dialect, one without gets APISIX's, and adc and a7 have rules of their own.
//
// A write reads the objects that it builds on with their secrets masked, and commits on the precondition
// that those objects are unchanged. It starts again if they are not. The server restores the masked
// secrets, so writing never requires the permission to read them.
package apisixapi
