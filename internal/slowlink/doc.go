// Package slowlink measures connections, and has timers that follow the rule of package pace.
package slowlink
