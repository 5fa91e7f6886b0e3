//go:build e2e

package e2e

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/test/internal/pebble"
)

// The leader dies while it waits for a response, once before the CA has the request and once after the CA has acted on it.
func TestACME_AKilledLeaderCostsNoCertificate(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 3, "").withGateway()
	var want pebble.Counts
	var issuers []string
	for _, step := range []pebble.Step{pebble.NewAccount, pebble.NewOrder, pebble.Authorization, pebble.Challenge, pebble.Finalize, pebble.Download} {
		for _, acted := range []bool{false, true} {
			issuer := fmt.Sprint("ca", len(issuers)) // a new one has no account
			name := issuer + ".example.test"
			issuers = append(issuers, issuerEntry(issuer, c.ca, ""))
			c.setManagers(issuers...)
			held := holdOnce(c.ca, step, acted)
			c.apply(acmeSSL(issuer, issuer, name))
			c.until(func() error {
				if !held.Load() {
					return fmt.Errorf("no request for %s has come", step)
				}
				return nil
			})
			killed := time.Now()
			c.restart(c.leader())
			c.awaitServed(name, nil)
			t.Logf("killed at %s (the CA has acted: %t): served %v later", step, acted, time.Since(killed).Round(time.Second))

			want.Accounts, want.Orders, want.Certificates = want.Accounts+1, want.Orders+1, want.Certificates+1
			if step == pebble.NewOrder && acted {
				want.Orders++ // nobody has learned the URL of the first
			}
			if got := c.ca.Counts(); got != want {
				t.Errorf("killed at %s (the CA has acted: %t): the CA has created %+v, want %+v", step, acted, got, want)
				want = got
			}
		}
	}
}

// holdOnce withholds the response to the next request of a step until its client is gone, and reports when it has begun to.
func holdOnce(ca *pebble.CA, step pebble.Step, forwarded bool) *atomic.Bool {
	held := new(atomic.Bool)
	ca.Intercept(func(w http.ResponseWriter, r pebble.Request, forward func(http.ResponseWriter)) {
		if r.Step != step || held.Load() {
			forward(w)
			return
		}
		if forwarded {
			response := httptest.NewRecorder()
			forward(response)
			if response.Code >= http.StatusBadRequest { // Pebble refuses one nonce in twenty
				w.Header().Set("Replay-Nonce", response.Header().Get("Replay-Nonce"))
				w.Header().Set("Content-Type", response.Header().Get("Content-Type"))
				w.WriteHeader(response.Code)
				_, _ = response.Body.WriteTo(w)
				return
			}
		}
		held.Store(true)
		<-r.Context().Done()
	})
	return held
}

func writeProblem(w http.ResponseWriter, status int, kind, detail string) {
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, `{"type": "urn:ietf:params:acme:error:%s", "detail": %q, "status": %d}`, kind, detail, status)
}

func TestACME_RestartsAndRewritesKeepTheBackoff(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withGateway()
	const failing = pebble.Unreachable + ".example.test"
	file := acmeSSL("shop", "ca", failing, shopName)
	c.apply(file)
	certificate := c.awaitServed(shopName, nil)
	c.until(func() error { // the third failure is followed by a pause of 15 minutes
		if c.ca.Counts().Orders < 4 {
			time.Sleep(time.Second)
			return errors.New("the failing name has not had three orders")
		}
		return nil
	})
	c.obtain("before.example.test") // the third attempt has ended by now
	next := c.awaitState(failing, stateFailing, "returned 404").GetNextAttemptAt().AsTime()
	if pause := time.Until(next); pause < 10*time.Minute || pause > 20*time.Minute {
		t.Errorf("the fourth attempt is in %v", pause)
	}

	for range 3 {
		c.run("delete", "ssl/shop", "--yes")
		c.restart(c.leader())
		c.apply(file)
		c.awaitFleet()
	}
	c.obtain("after.example.test")
	c.checkServed(shopName, certificate)
	c.checkCounts(1, 6, 3)
	if status := c.awaitState(failing, stateFailing, "returned 404"); status.GetFailures() != 3 || !status.GetNextAttemptAt().AsTime().Equal(next) {
		t.Errorf("the status is {%v}, want 3 failures and the next attempt at %v", status, next)
	}
}

func TestACME_RetryAfterIsHonoured(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withGateway()
	const pause = 45 * time.Second // the first of the backoff is 15 s
	var limitEnd atomic.Pointer[time.Time]
	c.ca.Intercept(func(w http.ResponseWriter, r pebble.Request, forward func(http.ResponseWriter)) {
		if r.Step != pebble.NewOrder {
			forward(w)
		} else if end := time.Now().Add(pause); limitEnd.CompareAndSwap(nil, &end) {
			w.Header().Set("Retry-After", fmt.Sprint(pause.Seconds()))
			writeProblem(w, http.StatusTooManyRequests, "rateLimited", "too many certificates")
		} else if early := time.Until(*limitEnd.Load()); early > time.Second {
			t.Errorf("an order came %v too early", early)
			writeProblem(w, http.StatusTooManyRequests, "rateLimited", "too many certificates")
		} else {
			forward(w)
		}
	})
	c.apply(acmeSSL("shop", "ca", shopName))
	c.awaitState(shopName, stateFailing, "too many certificates")
	if err := c.requestRenewal(shopName); err == nil {
		t.Error("a renewal was accepted during the CA's pause")
	}
	c.restart(c.leader())
	c.awaitServed(shopName, nil)
	c.checkCounts(1, 1, 1)
}

func TestACME_ARefusedReplacesIsLeftOut(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withGateway()
	for kind, status := range map[string]int{"alreadyReplaced": http.StatusConflict, "malformed": http.StatusBadRequest, "serverInternal": http.StatusInternalServerError} {
		name := strings.ToLower(kind) + ".example.test"
		first := c.obtain(name)
		var refused atomic.Bool
		c.ca.Intercept(func(w http.ResponseWriter, r pebble.Request, forward func(http.ResponseWriter)) {
			if r.Step != pebble.NewOrder || !strings.Contains(r.Payload, `"replaces"`) {
				forward(w)
				return
			}
			refused.Store(true)
			writeProblem(w, status, kind, "it cannot be replaced")
		})
		c.renew(name, first)
		if !refused.Load() {
			t.Errorf("the renewal of %s did not name the certificate that it replaces", name)
		}
	}
	c.checkCounts(1, 6, 6)
}

// renewalWindows responds to requests for renewal windows in place of a CA. A window is in 60 days until it is moved.
type renewalWindows struct {
	retryAfter time.Duration

	mu    sync.Mutex
	moved map[string]bool // by certificate, for all that were asked about
}

func interceptWindows(ca *pebble.CA, retryAfter time.Duration) *renewalWindows {
	windows := &renewalWindows{retryAfter: retryAfter, moved: map[string]bool{}}
	ca.Intercept(windows.respond)
	return windows
}

func (s *renewalWindows) respond(w http.ResponseWriter, r pebble.Request, forward func(http.ResponseWriter)) {
	if r.Step != pebble.RenewalInfo {
		forward(w)
		return
	}
	id := path.Base(r.URL.Path)
	s.mu.Lock()
	moved := s.moved[id]
	s.moved[id] = moved
	s.mu.Unlock()
	start := time.Now().Add(59 * 24 * time.Hour).Truncate(24 * time.Hour)
	if moved {
		start = time.Now().Add(-2 * time.Hour)
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Retry-After", fmt.Sprint(s.retryAfter.Seconds()))
	_, _ = fmt.Fprintf(w, `{"suggestedWindow": {"start": %q, "end": %q}}`, start.Format(time.RFC3339), start.Add(time.Hour).Format(time.RFC3339))
}

// moveIntoThePast does what a CA does before it revokes certificates. It fails until the windows of n certificates have been requested.
func (s *renewalWindows) moveIntoThePast(n int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.moved) < n {
		return fmt.Errorf("the windows of %d of %d certificates were requested", len(s.moved), n)
	}
	for id := range s.moved {
		s.moved[id] = true
	}
	return nil
}

func TestACME_AWindowInThePastRenewsAtOnce(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withGateway()
	windows := interceptWindows(c.ca, 10*time.Second)
	first := c.obtain(shopName)
	c.until(func() error { return windows.moveIntoThePast(1) })
	c.awaitServed(shopName, first)
	c.obtain("later.example.test")
	c.checkCounts(1, 3, 3)
	if next := time.Until(c.awaitState(shopName, stateIssued, "").GetNextAttemptAt().AsTime()); next < 57*24*time.Hour || next > 60*24*time.Hour {
		t.Errorf("the next renewal is in %v, outside the CA's window", next)
	}
}

func TestACME_ExternalAccountBinding(t *testing.T) {
	key := func(letter string) string {
		return base64.RawURLEncoding.EncodeToString([]byte(strings.Repeat(letter, 32)))
	}
	c := startAcmeCluster(t, startCA(t, pebble.Config{BindingKeys: map[string]string{"customer": key("a")}}), 1, "").withGateway()
	c.write("eab.key", key("b")+"\n")
	c.setManagers(issuerEntry("ca", c.ca, "eab_key_id: customer, eab_key_file: "+c.path("eab.key")))
	c.apply(acmeSSL("shop", "ca", shopName))
	c.awaitState(shopName, stateFailing, "external account binding")
	c.write("eab.key", key("a")+"\n")
	c.awaitServed(shopName, nil)
	c.checkCounts(1, 1, 1)
}

func TestACME_ThousandNames(t *testing.T) {
	const total, perSSL = 1000, 100
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, fmt.Sprint("max_names: ", total+1)).withAllPlanes()
	windows := interceptWindows(c.ca, 6*time.Hour)
	var names, ssls []string
	for i := range total {
		if names = append(names, fmt.Sprintf("n%d.example.test", i)); len(names)%perSSL == 0 {
			ssls = append(ssls, fmt.Sprintf("{id: s%d, acme: ca, snis: [%s]}", len(ssls), strings.Join(names[len(names)-perSSL:], ", ")))
		}
	}
	// round waits until all data planes serve a certificate that is younger than the round for each name.
	round := func(what string, begin func()) {
		began, first := time.Now(), c.apply(fmt.Sprintf("consumers: [{username: %s}]", what))
		begin()
		roots, next := c.ca.Roots(), 0
		c.check(eventually(t.Context(), 15*time.Minute, func() error {
			for ; next < total*len(c.fleet); next++ {
				certificate, err := c.servedCertificate(c.fleet[next%len(c.fleet)], names[next/len(c.fleet)], roots)
				if err == nil && certificate.NotBefore.Before(began.Truncate(time.Second)) {
					err = fmt.Errorf("%s has its old certificate", certificate.DNSNames)
				}
				if err != nil {
					time.Sleep(500 * time.Millisecond)
					return err
				}
			}
			return nil
		}))
		took := time.Since(began).Round(time.Second)
		t.Logf("%s: %d names took %v and %d revisions", what, total, took, c.apply(fmt.Sprintf("consumers: [{username: after_%s}]", what))-first-1)
	}

	round("issuance", func() { c.apply("ssls: [" + strings.Join(ssls, ", ") + "]") })
	c.checkCounts(1, total, total)

	asked := c.ca.Requests(pebble.RenewalInfo)
	c.restart(c.leader())
	c.until(func() error {
		if n := c.ca.Requests(pebble.RenewalInfo) - asked; n < total {
			return fmt.Errorf("the new leader has asked for %d windows", n)
		}
		return nil
	})
	c.check(windows.moveIntoThePast(total)) // the leader learns of it at its next start
	c.obtain("later.example.test")
	c.checkCounts(1, total+1, total+1)

	stop := c.startTraffic(c.ca.Roots(), names[0], names[total/2+1], names[total-1])
	round("renewal", func() { c.restart(c.leader()) })
	stop()
	c.checkCounts(1, 2*total+1, 2*total+1)
}
