// Package profile finds the servers, the credentials and the group of a command in its flags, the
// environment and the user's contexts. The programs muster and muster-ingress share it.
package profile
