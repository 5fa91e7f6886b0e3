// Package outbound has the HTTP connections through which plugins call services. They cannot reach the unauthenticated loopback
// ports of the data plane.
package outbound
