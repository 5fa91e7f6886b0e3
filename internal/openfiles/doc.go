// Package openfiles tells how many file descriptors the process may have.
package openfiles
