// Package testmode decides how tests run: how many at once, and whether `go test -short` or a system other than
// Linux skips them.
package testmode
