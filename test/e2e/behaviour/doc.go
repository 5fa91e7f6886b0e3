// Package behaviour reads and runs the behaviour cases: files that say how a group's
// configuration acts on requests, the same on every kind of data plane.
//
// A case is a txtar archive in testdata. The text before the first file states the
// promise. config.yaml is the group's configuration, as `muster apply` reads it; steps.yaml
// lists requests and the expected responses; other files are configurations that a step
// applies. In a case whose name begins with agent_, each Envoy has an agent.
//
// Each case runs in two orders. In the first, data planes start with config.yaml. In the second,
// running data planes get it in place of another configuration, and requests use connections that
// were opened before the latest change. A configuration that changes listeners must say why in a
// line "# drains: REASON"; the requests after it use new connections.
//
// Expected values are APISIX's. A step with another value has a mark above it, from which `make generate` writes
// docs/reference/apisix-differences.md. Marks with the same subject must be equal. The last cell is for a
// difference of which lint warns, and a test checks that it does:
//
//	# differs: SUBJECT | DIFFERENCE | REASON | lint: FIELD
//
// A configuration with a line "# convert" is in a format of another gateway, and is applied as `muster
// convert` writes it. Kubernetes Services become 127.0.0.1.
//
// A global rule with the label muster/owner stands on one line of a list, and is written in a request of its owner. Cases whose
// owners have the same plugins are named owners_* or agent_owners_*.
//
// In configurations a dollar sign marks a value that the test supplies:
//
//	$a $b $c        the port on 127.0.0.1 of an HTTP backend
//	$tls $mtls      the port of an HTTPS backend; the second requires a client certificate
//	$newtls         the port of an HTTPS backend that speaks nothing older than TLS 1.3
//	$anytls         the port of an HTTPS backend for *.backend.test; it takes any client certificate, but names another authority
//	$grpc           the port of a gRPC server that answers health checks
//	$idp            the port of an identity provider with the keys of the realm test
//	$idpkey         its public key, in PEM
//	$rsakey         the public key of $jwt(rsa=1), in PEM
//	$policy         the port of a service for forward-auth, opa and authz-keycloak; see random.Policy
//	$logs           the port of a log store that speaks HTTP
//	$store(NAME)    the port of a log store; the name begins with tcp, udp or kafka
//	$redis          the port of a Redis; without redis-server the case is skipped
//	$dead           a port on which nothing listens
//	$cert(NAME)     a certificate chain for the DNS name, in PEM
//	$key(NAME)      its key
//	$ca             the certificate of the authority that signs them all
//
// In the headers and paths of steps, $jwt(NAME=VALUE ...) is a token with these claims; see
// idp.token. A header with the value $run differs for each data plane, for counters that they share.
//
// Step lists the actions of a step, Expect its expectations.
package behaviour
