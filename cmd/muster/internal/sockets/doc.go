// Package sockets finds directories for the Unix sockets of an agent and its Envoy.
package sockets
