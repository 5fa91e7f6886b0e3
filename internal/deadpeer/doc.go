// Package deadpeer has the kernel notice a peer whose machine is gone, without messages of the protocol above TCP.
package deadpeer
