// Package daemon has the commands that run until they are stopped: server, relay, agent, gateway and dev.
// It turns their flags and settings into configurations, obtains their certificates, and starts them. It also has
// `muster config`, which prints those settings.
//
// The other exported names serve the admin commands that take the same flags or files as a daemon, such as
// `muster bootstrap envoy` and `muster fallback-store`.
package daemon
