// Package reference reads the reference of the objects and their fields from the comments of the protos, for
// `muster explain`, the manual and the console's editor.
package reference
