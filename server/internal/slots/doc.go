// Package slots bounds the large requests that one caller of the admin port has in memory, by gRPC and by HTTP.
package slots
