// Package lua evaluates untrusted Lua 5.1 within budgets of steps, memory and nested calls. Where LuaJIT
// differs from Lua 5.1, it follows LuaJIT. It has no I/O and no clock.
//
// [Compile] turns a source into a [Chunk], which any number of goroutines share. Each run has a [State] of
// its own. Errors leave Lua code and natives as Go panics, which [State.Run] turns into an [Error].
//
// DESIGN.md describes the accounting, and the differences from LuaJIT.
package lua
