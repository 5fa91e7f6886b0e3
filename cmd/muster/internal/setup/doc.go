// Package setup is `muster setup`, which makes a host with the systemd units a server, relay or data plane.
// It only writes a file of settings and starts a unit, so configuration management can do the same.
package setup
