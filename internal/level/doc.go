// Package level defines feature levels: one number for what a release understands. Servers, groups,
// data planes and command lines each have one, and nothing is written that one of them would misread.
//
// Code asks whether a level [Level.Has] a [Feature], and never compares it with a number.
//
// The file N.txt lists what the objects of level N may hold. The file of [Newest] is generated from
// the protos and the plugins' schemas, so a new kind, field, plugin or enum value gets its level
// without further work. Other new values, such as an operator in `vars`, need a pattern in the files of
// the earlier levels.
//
// Each feature has a [Class], from which the preview of a raise knows whether to list objects for it.
//
// The package is pure.
package level
