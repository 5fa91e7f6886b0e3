// Package endpoints turns gRPC targets into one server for each address of a DNS name. Left to itself,
// gRPC stays with the first address that accepts connections, whatever the server there answers.
package endpoints
