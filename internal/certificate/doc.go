// Package certificate judges the certificates that objects present, to clients or to upstreams: which server names they
// cover, and whether new ones are worse than those that they replace. Renewals are never staged, so no rollout would tell.
//
// The package is pure.
package certificate
