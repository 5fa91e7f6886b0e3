// Package handover restarts `muster gateway` without closing its sockets: the running process starts the
// installed program, and drains when that can serve in its place. See DESIGN.md.
package handover
