// Package buildversion tells the version of the running program.
package buildversion
