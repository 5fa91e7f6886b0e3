// Package testwait lets tests wait for what other goroutines and processes do.
package testwait
