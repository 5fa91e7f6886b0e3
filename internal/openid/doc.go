// Package openid holds what the servers, the compiler and the data planes share about OpenID Connect
// providers: how a discovery document completes a plugin's configuration, how key sets and error
// responses are read, and the expressions of a login. It is pure.
package openid
