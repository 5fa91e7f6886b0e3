// Package schema describes what a file may hold, for the console's editor. It has no texts of its
// own about fields: they are those of `muster explain` and `muster plugin show`, and of the schemas of custom plugins.
package schema
