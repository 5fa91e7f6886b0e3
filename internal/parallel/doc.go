// Package parallel spreads work over the cores that the process does not need otherwise.
package parallel
