// Package codeconfig is the contract between the compiler and the data planes for users' Lua code: the places at which code
// runs, and the JSON that delivers it.
package codeconfig
