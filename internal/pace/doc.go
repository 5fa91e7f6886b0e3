// Package pace has the rule by which timeouts between servers, relays and data planes are extended: while
// data passes at [LeastRate] or more, for up to [MostExtension]. gRPC delivers whole messages only, and on a
// slow link one may take minutes.
package pace
