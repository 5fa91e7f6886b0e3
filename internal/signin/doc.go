// Package signin is the OpenID Connect client with which people sign in to muster. The command line and
// the console share it. It does not verify ID tokens: the servers do that for each call.
package signin
