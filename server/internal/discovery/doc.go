// Package discovery fetches OpenID Connect discovery documents for the leader. Editors of a group choose
// the URLs, so it asks only the hosts that an administrator has listed.
package discovery
