// Package revoked is the list of those whose certificates are revoked, as servers and relays keep it.
//
// A revocation names a holder and a time, not a serial number: the cluster keeps no list of
// certificates, and a thief may have renewed the stolen one. It covers all certificates of a holder
// who was admitted until then.
package revoked
