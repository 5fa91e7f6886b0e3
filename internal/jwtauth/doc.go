// Package jwtauth verifies the tokens of the plugin jwt-auth. The embedded gateway uses it for all of
// them, and the agent for the signatures that Envoy's script cannot verify. Lua code also signs tokens with it.
package jwtauth
