// Package apply turns files into a transaction on a group. It prints nothing, and gets the plugins, the
// compiler and the connection from its caller.
//
// A [Reader] decodes and checks files, and returns their objects as a [Source]; for several groups it decodes
// the same [Texts] again. [Scope.Restrict] limits a
// source to the objects of one owner. [Source.Compare] returns the [Difference] from a [Group], which
// [Difference.Commit] sends; [Source.Apply] does both. [Source.ApplyValid] also closes or leaves out invalid
// objects, by the rules of package closed. [Watch] decides when to sync again.
//
// Problems in the files are returned as an [InvalidError], with their places.
package apply
