// Package ingressflags defines the flags of the Kubernetes controller. `muster ingress` parses them and
// passes them on to the program muster-ingress, which parses them again.
package ingressflags
