// Package luaapi is the subset of OpenResty's and APISIX's Lua API that users' code can call, on the
// evaluator of package lua. It has no I/O and no clock: a data plane supplies them as a [Host].
//
// members.go declares the API. The libraries, the names that [API.Lint] knows and docs/reference/lua.md
// follow from that table. Three rules hold for every member:
//   - What muster lacks aborts the code. It is never nil, and pcall does not catch it.
//   - Work is charged to the state's budget before it is done.
//   - Libraries are frozen and shared. They find their [Request] in the state's Host.
package luaapi
