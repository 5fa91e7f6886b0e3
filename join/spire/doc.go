// Package spire gets certificates from the SPIFFE workload API, as a SPIRE agent serves it.
package spire
