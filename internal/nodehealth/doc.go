// Package nodehealth builds and bounds a data plane's report of the upstream nodes that are down.
package nodehealth
