// Package profile has the settings that the programs muster and muster-ingress share. It finds the servers,
// the credentials and the group of a command in its flags, the environment and the user's contexts, and it
// defines the flags of the Kubernetes controller.
package profile
