// Package oldapi tests that programs written against the Go API of 68ca236 still compile and work.
package oldapi
