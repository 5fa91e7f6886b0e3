// Package dataplane is the client library for gateways. It subscribes to one gateway
// group of a muster control plane, or of any other xDS server with incremental ADS,
// passes every change to a [Handler], acknowledges or refuses it, and keeps the
// accepted configuration on disk, so that the data plane can start and serve without a
// control plane.
//
// A data plane is a [Client] and a [Handler]:
//
//	client, err := dataplane.New(dataplane.Config{
//		Servers: []string{"cp-1:7943", "cp-2:7943"},
//		Group:   "prod",
//		NodeID:  "gateway-1",
//		TLS:     tlsConfig,
//		CacheDir: "/var/lib/gateway",
//		Handler: handler,
//	})
//	...
//	err = client.Run(ctx)
//
// or [Subscribe] with the same configuration, if you need neither state nor status.
//
// # Updates
//
// A muster server describes each revision in a Manifest. The client collects the
// resources of a revision, checks the Manifest's digests, and calls the handler once
// for the whole revision ([Update.Whole]). Without Manifests it applies each response
// by itself, in the order of arrival.
//
// The handler returns nil to accept the update, a [*Refused] to accept all except the
// named resources, which keep their last good version, or another error if nothing of
// it is in service: then the client offers it again later. A resource that the handler
// cannot use must not disturb those in service. What a kept resource refers to is kept
// with it; see [Update.Removals].
//
// Clusters and their endpoints are named service/ID after the service's id, which is a
// hash if the operator gave only a name; docs/reference/libraries.md lists the other names.
//
// # Guarantees
//
//   - The handler is never called concurrently, and never with an (epoch,
//     revision) below one that was in service since the start.
//   - A lost, failing, restarted or empty upstream removes nothing. Only an
//     explicit removal by the upstream does.
//   - The client acknowledges an update after the handler has accepted it and it is on
//     disk. If the disk fails, the client logs it and continues; the next change writes
//     everything.
//   - After a reconnect only changed resources are transferred.
//
// # Identity
//
// With TLS a muster server requires a client certificate whose URI has Config.Group and
// Config.NodeID: spiffe://TRUST_DOMAIN/group/GROUP/node/ID. To get one for a join token,
// call join.NewKeeper (or join.OpenKeeper, to start with an expired certificate), run the
// keeper, and set Servers and CurrentServers from its Servers, RenewTLS to its TLS, and
// DialOptions to its DialOption.
//
// # Without a control plane
//
// With Config.CacheDir the configuration in service is kept on disk: written atomically,
// with checksums and mode 0600, encrypted with Config.CacheKey. The next start serves it
// at once. A damaged file, or one of another group or an older epoch, is refused with a
// log line, and the previous one is used. With Config.FallbackStore a data plane reads a
// newer configuration from a bucket when no server answers; see [FallbackStore] and
// package dataplane/bucket.
//
// docs/reference/libraries.md shows a data plane that joins with a token, and examples/dataplane is a
// whole gateway in one file.
package dataplane
