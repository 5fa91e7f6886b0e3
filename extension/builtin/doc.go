// Package builtin lists the plugins of package extension that gateways and agents have.
package builtin
