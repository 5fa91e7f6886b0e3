// Package pebble runs Pebble, the ACME server for tests, on loopback. Clients reach it through a proxy that can intercept their
// requests, and it reaches data planes through a load balancer. `make pebble` installs its programs.
package pebble
