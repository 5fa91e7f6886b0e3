// Package cli is muster's command line. It has the admin commands, in one file per noun or verb, and
// takes the commands that run a daemon from an internal package.
//
// Data goes to stdout, in the format of --output; progress, questions, hints and
// errors go to stderr. JSON and YAML are the
// API's messages with the field names of the protos, 64-bit numbers as numbers
// and enum values without their type's prefix; the shape is stable.
//
// Run returns the exit code:
//
//	0  done
//	1  diff found a difference
//	2  usage, or invalid input
//	3  not found
//	4  conflict: another change came first, it exists, or it needs --force
//	5  not authenticated, or not allowed
//	6  the server is unavailable, has no leader or failed
//	7  a timeout, or data planes that refuse the revision
//
// A destructive command asks for confirmation on a terminal; elsewhere it requires --yes and never
// hangs.
package cli
