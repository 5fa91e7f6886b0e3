// Package manual gives the URLs of the manual's pages, for messages and help texts. Their readers may have no
// copy of the repository.
package manual
