package manual

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster/test/internal/pebble"
)

const (
	httpsPage = "docs/traffic/https.md"
	acmePage  = "docs/traffic/acme.md"
)

// acmeSetup returns the first commands of the HTTPS page, with the CA of lab/pebble in place of the public one.
func acmeSetup(t *testing.T, host, caFile string) (commands []command) {
	t.Helper()
	url := regexp.MustCompile(`( +)url: https://.*`)
	for _, c := range (page{file: httpsPage}).commands(t) {
		if c.section == "## Automatic certificates" {
			c.text = url.ReplaceAllString(c.text, "${1}url: https://"+host+":14000/dir\n${1}ca_file: "+caFile)
			commands = append(commands, c)
		}
	}
	if len(commands) == 0 || len(commands) > 3 || !strings.Contains(commands[0].text, caFile) {
		t.Fatalf("%s must begin with at most three commands, the first of which has the CA's url: %v", httpsPage, commands)
	}
	return commands
}

// One server and a gateway stand in for the hosts of the production page.
func TestACME_PagesRunAsPrinted(t *testing.T) {
	commands := acmeSetup(t, "localhost", "pebble.pem")
	programs := os.Getenv(pebble.ProgramsVariable)
	if programs == "" {
		t.Skipf("%s is not set: run make acme", pebble.ProgramsVariable)
	}
	t.Parallel()
	root, err := filepath.Abs(repo)
	if err != nil {
		t.Fatal(err)
	}
	s := startShell(t)
	s.must("'" + root + "/test/e2e/manual/lab/pebble' '" + programs + "' localhost 127.0.0.1 > pebble.log 2>&1 &")
	s.must(defineFirstServer)
	s.must("cp '" + root + "/packaging/deb/secrets.yaml' . && first_server a --secrets-file secrets.yaml && muster group create shop")
	s.must(`muster gateway --node-id gw-1 --data-dir gw-1 --http-addr 127.0.0.1:80 --https-addr :443 --join-token "$(muster join-token create --for data-plane -g shop)" > gw-1.log 2>&1 &`)
	s.until("[ -s root.pem ] && muster dp status -g shop | grep 'gw-1 .*SYNCED'")
	for _, c := range commands {
		c.text = strings.NewReplacer("/etc/muster/", "", "  # on "+strings.Join(c.hosts(), ", "), "").Replace(c.text)
		page{file: httpsPage}.follow(s, c)
	}
	const handshake = "curl -sS --cacert root.pem --resolve www.example.com:443:127.0.0.1 https://www.example.com/"
	s.must(handshake)
	// The page's failing name leads to an address without a gateway, until the reader corrects its record.
	const changeDNS = `curl -fsS -d '{"host": "api.example.com", "addresses": ["127.0.0.9"]}' http://127.0.0.1:8055/`
	s.must(changeDNS + "add-a")
	p := page{file: acmePage, rules: []rule{{match: "muster acme status -g shop", poll: true}}}
	for _, c := range p.commands(t) {
		if strings.HasPrefix(c.text, "muster acme renew") {
			s.must(changeDNS + "clear-a")
		}
		p.follow(s, c)
	}
	s.must(handshake)
}
