// Package testdns runs a test with its own name servers and resolv.conf, in Linux namespaces that have only loopback.
package testdns
