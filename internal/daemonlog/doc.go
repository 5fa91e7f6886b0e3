// Package daemonlog has what the logs of all long-running commands share: a standard error that cannot stop the
// process, and the lines at its start and its stop.
package daemonlog
