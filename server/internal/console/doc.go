// Package console serves the web console at /console/: its files, its sessions and its path to the JSON API.
//
// The console has no permissions of its own. A session holds the API key or ID token with which somebody
// signed in, and each request goes to the API with that credential, so roles, revocation, quotas and audit
// apply as they do to any other client.
//
// A session is kept only in the memory of the server that created it. Other servers ask that server for
// the credential, so a load balancer needs no affinity. The browser holds two random values, and needs both:
//
//	a cookie   which scripts cannot read, but which browsers also send to other ports of the host
//	a token    in the origin's local storage, sent as a header, which no other site or port can read or set
//
// The TypeScript source is in web/. `make console` builds it into dist/, which is committed and embedded.
package console
