//go:build e2e

package e2e

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/ports"
	"github.com/musterhq/muster/test/internal/pebble"
)

const (
	bindKey    = `key acme { algorithm hmac-sha256; secret "bm90IGEgc2VjcmV0OiBvbmx5IGZvciB0aGlzIHRlc3Q="; };`
	bindConfig = bindKey + `
options {
	directory %q; listen-on port %s { 127.0.0.1; }; listen-on-v6 { none; };
	recursion no; notify no; dnssec-validation no; pid-file none; session-keyfile none;
};
controls {};
zone example.test { type primary; file "zone"; update-policy { grant acme name _acme-challenge.example.test. TXT; grant acme name _acme-challenge.alias.example.test. TXT; }; };
`
	bindZone = `$TTL 60
@ SOA ns admin 1 60 60 60 60
@ NS ns
ns A 127.0.0.1
_acme-challenge TXT "of-another-client"
_acme-challenge.alias CNAME elsewhere
`
)

func TestACME_AWildcardAndItsApexByTheShippedScript(t *testing.T) {
	needPebble(t)
	nameserver := ports.Addr(t)
	_, port, _ := net.SplitHostPort(nameserver)
	dir := t.TempDir()
	for name, text := range map[string]string{"named.conf": fmt.Sprintf(bindConfig, dir, port), "zone": bindZone} {
		if err := os.WriteFile(dir+"/"+name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	named, err := control.Start("named", "-g", "-n", "1", "-c", dir+"/named.conf")
	if err != nil {
		t.Fatalf("%v: install Debian's bind9 and bind9-dnsutils", err)
	}
	t.Cleanup(named.Kill)

	c := startAcmeCluster(t, startFurtherCA(t, pebble.Config{Nameserver: nameserver}), 1, "").withAllPlanes()
	script, err := os.ReadFile("../../examples/acme-nsupdate.sh")
	c.check(err)
	c.write("tsig.key", bindKey)
	c.write("dns.sh", strings.NewReplacer("=ns1.example.com", "=127.0.0.1", "port=53", "port="+port, "/etc/muster/acme-tsig.key", c.path("tsig.key")).Replace(string(script)))
	c.setManagers(issuerEntry("ca", c.ca, "dns_wait: 1s, dns_command: "+c.path("dns.sh")))
	c.apply(acmeSSL("shop", "ca", "*.example.test", "example.test"))
	c.awaitServed("any.example.test", nil)
	c.awaitServed("example.test", nil)
	c.checkCounts(1, 2, 2)
	c.until(func() error {
		out, err := exec.CommandContext(t.Context(), "dig", "-r", "+short", "-p", port, "@127.0.0.1", "_acme-challenge.example.test", "TXT").Output()
		if err == nil && string(out) != "\"of-another-client\"\n" {
			err = fmt.Errorf("the TXT records are %q", out)
		}
		return err
	})
	for _, p := range c.fleet {
		if status, body, err := p.get(t.Context(), "example.test/.well-known/acme-challenge/token"); err != nil || status != http.StatusOK || strings.HasPrefix(body, "token.") {
			t.Errorf("%s did not pass a challenge of a DNS-01 name to the route: %d, %q, %v", p.name, status, body, err)
		}
	}

	c.apply(acmeSSL("refused", "ca", shopName)) // outside the key's policy
	c.awaitState(shopName, stateFailing, "dns_command")
	if out, err := exec.CommandContext(t.Context(), c.path("dns.sh"), "present", "_acme-challenge.example.test.", "a\"\nsend").CombinedOutput(); !strings.HasPrefix(string(out), "usage") {
		t.Errorf("the script accepted a value with a line break: %v: %s", err, out)
	}
	if out, err := exec.CommandContext(t.Context(), c.path("dns.sh"), "present", "_acme-challenge.alias.example.test.", "a").CombinedOutput(); err == nil || !strings.Contains(string(out), "YXRRSET") {
		t.Errorf("the script did not refuse a record beside a CNAME: %v: %s", err, out)
	}
}

// hangingScript sets records at Pebble's name server. For the name hang it starts a child, which runs until the test ends.
const hangingScript = `#!/bin/sh
case $1$2 in
present*.hang.*)
	while [ -e "$0" ]; do sleep 1; done &
	echo $! >>"$0.children"
	wait ;;
present*) curl -fsS -d "{\"host\": \"$2\", \"value\": \"$3\"}" URL/set-txt ;;
*) curl -fsS -d "{\"host\": \"$2\"}" URL/clear-txt ;;
esac
`

func TestACME_AHangingCommandIsEndedAndBlocksNoOtherName(t *testing.T) {
	testmode.NeedLinux(t, "/proc")
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withGateway()
	c.write("dns.sh", strings.ReplaceAll(hangingScript, "URL", c.ca.DNSManagement))
	c.setManagers(issuerEntry("ca", c.ca, "dns_wait: 1s, dns_command: "+c.path("dns.sh")))
	const hanging = "hang.example.test"
	c.apply(acmeSSL("hang", "ca", hanging))
	c.until(func() error { _, err := os.Stat(c.path("dns.sh.children")); return err })
	c.obtain(shopName)
	if status := c.nameStatus(hanging); status.GetState() != statePending {
		t.Errorf("the other name has waited for the command: %v", status)
	}
	c.awaitState(hanging, stateFailing, "dns_command")
	children, err := os.ReadFile(c.path("dns.sh.children"))
	c.check(err)
	if stat, err := os.ReadFile("/proc/" + strings.Fields(string(children))[0] + "/stat"); err == nil && !strings.Contains(string(stat), ") Z ") {
		t.Errorf("the command's child still runs: %s", stat)
	}
}
