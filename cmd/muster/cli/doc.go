// Package cli is muster's command line. It has the admin commands, in one file per noun or verb, and
// takes the commands that run a daemon from an internal package.
//
// Data goes to stdout, in the format of --output; progress, questions, hints and
// errors go to stderr. JSON and YAML are the
// API's messages with the field names of the protos, 64-bit numbers as numbers
// and enum values without their type's prefix; the shape is stable.
//
// Run returns the exit code. docs/reference/cli.md lists the codes, which are stable.
//
// A destructive command asks for confirmation on a terminal; elsewhere it requires --yes and never
// hangs.
package cli
