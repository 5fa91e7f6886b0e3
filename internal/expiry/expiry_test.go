package expiry

import (
	"crypto/x509"
	"testing"
	"time"
)

const day = 24 * time.Hour

func TestWarning_IsAfterTheDeliveryOfAnAcmeRenewal(t *testing.T) {
	issued := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, life := range []time.Duration{time.Minute, time.Hour, 6 * day, 10 * day, 45 * day, 90 * day, 398 * day} {
		if delivered, warning := issued.Add(life/3*2+life/100), OfCertificate(issued, issued.Add(life)).Warning(); !warning.After(delivered) {
			t.Errorf("a certificate of %s warns at %s, and may be replaced at %s", life, warning, delivered)
		}
	}
}

func TestWarning_ScalesWithLifetime(t *testing.T) {
	issued := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		life, before time.Duration
		ca           bool
	}{
		{life: time.Minute, before: 15 * time.Second},
		{life: time.Hour, before: 15 * time.Minute},
		{life: 28 * day, before: 7 * day},
		{life: 365 * day, before: 14 * day},
		{life: 3650 * day, before: 90 * day, ca: true},
	} {
		p := Of(&x509.Certificate{NotBefore: issued.Add(-backdating), NotAfter: issued.Add(c.life), IsCA: c.ca})
		if got := p.End.Sub(p.Warning()); got != c.before {
			t.Errorf("life %s: the warning comes %s before the end, want %s", c.life, got, c.before)
		}
	}
}
