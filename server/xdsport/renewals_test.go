package xdsport

import (
	"crypto/x509"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestCloseWhenOverdue_Once(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issued := time.Now()
		cert := &x509.Certificate{NotBefore: issued.Add(-5 * time.Minute), NotAfter: issued.Add(4 * time.Hour)}
		read := func() error {
			server, client := net.Pipe()
			defer closeWhenOverdue(server, cert)()
			if err := client.SetReadDeadline(cert.NotAfter); err != nil {
				t.Fatal(err)
			}
			_, err := client.Read(make([]byte, 1))
			return err
		}
		if err := read(); !errors.Is(err, io.EOF) || time.Since(issued) != 3*time.Hour {
			t.Errorf("the first connection ended after %s: %v", time.Since(issued), err)
		}
		if err := read(); errors.Is(err, io.EOF) {
			t.Error("a connection with an overdue certificate was closed before the expiry")
		}
	})
}
