// Package groupfile reads the file of `muster group apply`, and compares its groups with the stored ones. The package is pure.
package groupfile
