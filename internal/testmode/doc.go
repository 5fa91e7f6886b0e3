// Package testmode decides how the slow tests run: how many at once, and whether `go test -short` skips them.
package testmode
