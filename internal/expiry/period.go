package expiry

import (
	"cmp"
	"crypto/x509"
	"time"
)

const (
	// notice is the longest time between a warning and the expiry; caNotice that of a CA, whose
	// replacement takes longer.
	notice   = 14 * 24 * time.Hour
	caNotice = 90 * 24 * time.Hour
	// backdating is how long before their issue the certificates of the cluster's CA become valid.
	backdating = 5 * time.Minute
)

// Period is the life of something that expires.
type Period struct {
	Start, End time.Time
	notice     time.Duration // 0 for the default
}

// OfCertificate returns the life of a certificate with this validity. Backdating is left out: it
// would be most of the life of a certificate that lasts a minute.
func OfCertificate(notBefore, notAfter time.Time) Period {
	if issued := notBefore.Add(backdating); issued.Before(notAfter) {
		notBefore = issued
	}
	return Period{Start: notBefore, End: notAfter}
}

// Of returns the life of a certificate; the zero Period for nil.
func Of(cert *x509.Certificate) Period {
	if cert == nil {
		return Period{}
	}
	p := OfCertificate(cert.NotBefore, cert.NotAfter)
	if cert.IsCA {
		p.notice = caNotice
	}
	return p
}

// Warning returns when a replacement is overdue: in the last quarter of the life, and at most 14
// days before its end, or 90 for a CA. Issuers renew after half or two thirds of the life.
func (p Period) Warning() time.Time {
	return p.End.Add(-min(max(p.End.Sub(p.Start)/4, 0), cmp.Or(p.notice, notice)))
}
