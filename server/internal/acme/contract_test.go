package acme

import (
	"strings"
	"testing"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// contractCA is a CA under [testContract].
type contractCA struct {
	manager *Manager
	issuer  *Issuer
	// setBroken makes all validations fail, with an error that contains reason, or pass.
	setBroken func(bool)
	reason    string
	// keepsFailedOrders is set if an order can go on after a failed validation.
	keepsFailedOrders bool
}

func TestContract_FakeCA(t *testing.T) {
	for name, keeps := range map[string]bool{"like Pebble": false, "like step-ca": true} {
		t.Run(name, func(t *testing.T) {
			s := newSimulation(t)
			s.keepsFailedOrders = keeps
			testContract(t, contractCA{manager: s.manager, issuer: s.issuers["ca"], reason: "caa", keepsFailedOrders: keeps, setBroken: func(broken bool) {
				s.fault = failOn("", "", nil)
				if broken {
					s.fault = failOn("validate", "", errCAA)
				}
			}})
		})
	}
}

// testContract checks what the leader expects of an authority.
func testContract(t *testing.T, ca contractCA) {
	t.Helper()
	for name, test := range map[string]func(contract){
		"a key has one account":                   contract.registerTwice,
		"a new connection finishes an order":      contract.finishOrder,
		"a failed validation has the CA's reason": contract.failValidation,
		"an order belongs to its account":         contract.useOtherAccount,
		"an unknown account is recognized":        contract.useUnknownAccount,
		"a deactivated key is refused":            contract.deactivate,
	} {
		t.Run(name, func(t *testing.T) { test(contract{t, ca}) })
	}
}

type contract struct {
	*testing.T
	contractCA
}

func (c contract) connect(account *musterv1.AcmeRecord) authority {
	c.Helper()
	ca, err := c.manager.connect(c.Context(), c.issuer, account)
	if err != nil {
		c.Fatal(err)
	}
	c.Cleanup(ca.close)
	return ca
}

func (c contract) newAccount() *musterv1.AcmeRecord {
	c.Helper()
	account := &musterv1.AcmeRecord{Key: newKey()}
	url, err := c.connect(account).register(c.Context())
	if err != nil {
		c.Fatal(err)
	}
	account.AccountUrl = url
	return account
}

func (c contract) newOrder(account *musterv1.AcmeRecord, name string) string {
	c.Helper()
	url, err := c.connect(account).newOrder(c.Context(), name, nil)
	if err != nil {
		c.Fatal(err)
	}
	return url
}

// obtain returns an order's chain, which must be fit to serve.
func (c contract) obtain(account *musterv1.AcmeRecord, order, name, key string) string {
	c.Helper()
	chain, err := c.connect(account).complete(c.Context(), order, name, key)
	if err == nil {
		_, err = checkIssued(name, chain, key, c.manager.cfg.Now())
	}
	if err != nil {
		c.Fatal(err)
	}
	return chain
}

func (c contract) registerTwice() {
	account := c.newAccount()
	if url, err := c.connect(account).register(c.Context()); url != account.GetAccountUrl() || err != nil {
		c.Errorf("got %s, %v; want %s", url, err, account.GetAccountUrl())
	}
	if c.newAccount().GetAccountUrl() == account.GetAccountUrl() {
		c.Error("two keys have the same account")
	}
}

func (c contract) finishOrder() {
	account := c.newAccount()
	for _, name := range []string{"shop.example.test", "*.shop.example.test"} {
		order, key := c.newOrder(account, name), newKey()
		chain := c.obtain(account, order, name, key)
		if !c.connect(account).isOpen(c.Context(), order) || !leafOf(c.obtain(account, order, name, key)).Equal(leafOf(chain)) {
			c.Errorf("the finished order for %s does not give its certificate again", name)
		}
	}
}

func (c contract) failValidation() {
	const name = "broken.example.test"
	account, key := c.newAccount(), newKey()
	order, began := c.newOrder(account, name), time.Now()
	c.setBroken(true)
	_, err := c.connect(account).complete(c.Context(), order, name, key)
	c.setBroken(false)
	if err == nil {
		c.Fatal("the order has succeeded")
	}
	if e := asCAError(err); !strings.Contains(e.reason, c.reason) || e.unreachable || time.Since(began) >= pollTimeout-pollInterval {
		c.Errorf("after %v: %+v; want %q before the timeout", time.Since(began), *e, c.reason)
	}
	if open := c.connect(account).isOpen(c.Context(), order); open != c.keepsFailedOrders {
		c.Fatalf("the order is open: %t", open)
	}
	if !c.keepsFailedOrders {
		if _, err := c.connect(account).complete(c.Context(), order, name, key); err == nil {
			c.Error("an invalid order has succeeded")
		}
		order = c.newOrder(account, name)
	}
	c.obtain(account, order, name, key)
}

func (c contract) useOtherAccount() {
	const name = "other.example.test"
	order, other := c.newOrder(c.newAccount(), name), c.connect(c.newAccount())
	if _, err := other.complete(c.Context(), order, name, newKey()); err == nil || other.isOpen(c.Context(), order) {
		c.Errorf("another account can use the order: %v", err)
	}
}

func (c contract) useUnknownAccount() {
	ca := c.connect(&musterv1.AcmeRecord{Key: newKey(), AccountUrl: c.newAccount().GetAccountUrl() + "0"})
	if _, err := ca.newOrder(c.Context(), "unknown.example.test", nil); err == nil || !asCAError(err).noAccount {
		c.Errorf("an order gives %v", err)
	}
	if err := c.connect(&musterv1.AcmeRecord{Key: newKey()}).deactivate(c.Context()); err != nil {
		c.Errorf("deactivating it gives %v", err)
	}
}

func (c contract) deactivate() {
	const name = "stolen.example.test"
	account := c.newAccount()
	order, ca := c.newOrder(account, name), c.connect(account)
	for range 2 {
		if err := ca.deactivate(c.Context()); err != nil {
			c.Fatal(err)
		}
	}
	_, registerErr := ca.register(c.Context())
	_, orderErr := ca.newOrder(c.Context(), name, nil)
	_, completeErr := ca.complete(c.Context(), order, name, newKey())
	for call, err := range map[string]error{"register": registerErr, "newOrder": orderErr, "complete": completeErr} {
		if err == nil || asCAError(err).unreachable {
			c.Errorf("%s gives %v", call, err)
		}
	}
}
