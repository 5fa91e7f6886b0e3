// Package gctune adapts Go's garbage collector to what a program is doing. It changes settings of the whole process, so only
// commands call it, never libraries. It changes nothing if the operator has set GOGC or GOMEMLIMIT.
package gctune
