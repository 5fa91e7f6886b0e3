package acme

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"strconv"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// fakeCA is a connection to the CA that a simulation has at each URL. [testContract] keeps it as strict as real ones.
type fakeCA struct {
	s                          *simulation
	directory, key, accountURL string
}

type fakeAccount struct {
	directory, key string
	deactivated    bool
}

type simulatedOrder struct {
	name, account, chain string
	at                   time.Time
	invalid              bool
}

func (s *simulation) connect(_ context.Context, i *Issuer, account *musterv1.AcmeRecord) (authority, error) {
	directory := i.URL
	if main, isAlias := s.aliases[directory]; isAlias {
		directory = main
	}
	if s.wrongURLs[directory] {
		return nil, &caError{reason: "the CA's directory responded with 404"}
	}
	return &fakeCA{s, directory, account.GetKey(), account.GetAccountUrl()}, s.fault("connect", "")
}

// find returns the account of the connection's key, or nil. It needs the lock.
func (c *fakeCA) find() (url string, _ *fakeAccount) {
	for url, a := range c.s.accounts {
		if a.directory == c.directory && a.key == c.key {
			return url, a
		}
	}
	return "", nil
}

// authenticate refuses a request that is not signed by a valid account.
func (c *fakeCA) authenticate() error {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	switch url, a := c.find(); {
	case a == nil || url != c.accountURL:
		return &caError{reason: "accountDoesNotExist", noAccount: true}
	case a.deactivated:
		return errDeactivated
	}
	return nil
}

var errDeactivated = &caError{reason: "unauthorized: the account is deactivated"}

func (c *fakeCA) register(context.Context) (string, error) {
	if err := c.s.fault("register", ""); err != nil {
		return "", err
	}
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	url, a := c.find()
	if a == nil {
		url = fmt.Sprint(c.directory, "/account/", len(c.s.accounts))
		c.s.accounts[url] = &fakeAccount{directory: c.directory, key: c.key}
	} else if a.deactivated {
		return "", errDeactivated
	}
	return url, nil
}

func (c *fakeCA) deactivate(context.Context) error {
	if err := c.s.fault("deactivate", ""); err != nil {
		return err
	}
	c.s.mu.Lock()
	if _, a := c.find(); a != nil {
		a.deactivated = true
	}
	c.s.mu.Unlock()
	return c.s.fault("deactivated", "")
}

func (*fakeCA) close() {}

func (c *fakeCA) window(_ context.Context, leaf *x509.Certificate) window { return c.s.suggest(leaf) }

func (c *fakeCA) newOrder(_ context.Context, name string, _ *x509.Certificate) (string, error) {
	if err := c.s.fault("order", name); err != nil {
		return "", err
	}
	if err := c.authenticate(); err != nil {
		return "", err
	}
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	c.s.orders = append(c.s.orders, &simulatedOrder{name: name, account: c.accountURL, at: c.s.now})
	return strconv.Itoa(len(c.s.orders) - 1), nil
}

// order returns nil unless the connection's account may go on with the order.
func (c *fakeCA) order(url string) *simulatedOrder {
	if c.authenticate() != nil {
		return nil
	}
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	i, _ := strconv.Atoi(url)
	if o := c.s.orders[i]; o.account == c.accountURL && !o.invalid {
		return o
	}
	return nil
}

func (c *fakeCA) isOpen(_ context.Context, url string) bool { return c.order(url) != nil }

func (c *fakeCA) complete(_ context.Context, url, name, key string) (string, error) {
	s, o := c.s, c.order(url)
	if o == nil {
		return "", &caError{reason: "unauthorized: the order is invalid, or another account's"}
	}
	if err := s.fault("validate", name); err != nil {
		o.invalid = !asCAError(err).unreachable && !errors.Is(err, context.Canceled) && !s.keepsFailedOrders
		return "", err
	}
	if o.chain == "" {
		subject, _ := parseKey(key)
		template := &x509.Certificate{DNSNames: []string{name}, NotBefore: s.now, NotAfter: s.now.Add(s.lifetime)}
		root := &x509.Certificate{Subject: pkix.Name{CommonName: c.directory}}
		der, err := x509.CreateCertificate(rand.Reader, template, root, subject.Public(), s.signer)
		if err != nil {
			return "", err
		}
		s.mu.Lock()
		o.chain, s.issued = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), s.issued+1
		s.mu.Unlock()
	}
	return o.chain, s.fault("download", name)
}
