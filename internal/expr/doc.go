// Package expr evaluates the expressions of APISIX, such as `vars`, on values that are at hand: for
// loggers, and for the statuses of response-rewrite. Routes compile them to Envoy's matchers instead.
//
// The package is pure.
package expr
