// Package rewrite computes the path and query that proxy-rewrite makes of a request's.
package rewrite
