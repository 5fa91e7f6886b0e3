// Package upgrade lists what this release would change for a group that an earlier one wrote, so that an upgrade changes no
// traffic unannounced.
//
// Servers withhold a revision with such changes until the group's label [Label] accepts them. A change that would open a
// guard or cannot be served is never accepted. Once the leader has marked a group as upgraded, its list is empty.
//
// The package is pure.
package upgrade
