// Package code runs users' Lua as steps of package extension. It gives internal/luaapi a request, a budget, HTTP connections and
// a log, and makes every failure a response that lets nothing pass. extension/DESIGN.md explains the mechanisms.
package code
