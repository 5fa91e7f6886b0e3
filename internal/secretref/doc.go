// Package secretref relates the problems of an object to the secrets that it refers to.
package secretref
