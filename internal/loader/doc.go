// Package loader finds out what users' Lua declares, and whether it accepts its configurations. `muster lint` and the
// leader both use it.
//
// All work on code is a [Job]: a function of sources, the names in their env, and a configuration, which has a digest of
// these. A [Loader] turns objects into jobs and their results into modules and problems. Its caller decides where the jobs
// run, so a server can cache their results, and keep them out of a group's pipeline.
//
// The package is pure.
package loader
