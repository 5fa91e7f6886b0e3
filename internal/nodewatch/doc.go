// Package nodewatch keeps the nodes of a data plane's discovered upstreams current.
//
// Clusters with equal queries share a list of nodes, which is kept, also on disk, while any of them is open. The query
// runs only while the gateway or an Envoy follows one of them. So a removed upstream stops asking and reporting at
// once, and an Envoy that restarts gets the last nodes.
//
// A failure never removes a node. list.go has the rules for each response, empty.go those for believing an empty list,
// source.go the requests of a query, servers.go the health of a registry's servers, and store.go the file.
package nodewatch
