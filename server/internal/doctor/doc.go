// Package doctor turns facts about a cluster and its data planes into findings that say what to do. It is
// pure: the server gathers the facts.
package doctor
