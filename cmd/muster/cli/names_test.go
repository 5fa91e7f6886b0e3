package cli

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/test/e2e/ports"
)

var (
	anyDerivedID = regexp.MustCompile(`[0-9a-f]{40}|[0-9a-f]{8}-[0-9a-f]{4}-|-[0-9a-f]{12}\b`)
	// excerpt matches the lines of a file that a problem quotes.
	excerpt = regexp.MustCompile(`(?m)^[> ] +\d+ \|.*$`)
)

// named runs a command that must end with a code, print all texts, and print no derived id. In the command, ~ stands
// for a space inside an argument. A command that shows reports is repeated until they have arrived.
func (s *staged) named(code int, command string, texts ...string) {
	s.t.Helper()
	args := each(strings.Fields(command), func(arg string) string { return strings.ReplaceAll(arg, "~", " ") })
	var got int
	var output string
	defer func() { s.t.Logf("$ muster %s\n%s(exit code %d)", command, output, got) }()
	right := func() bool {
		var out, said string
		got, out, said = run(s.t, s.dir, s.vars, args...)
		output = out + said
		return got == code && !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(output, text) })
	}
	if slices.Contains([]string{"upstream", "dp", "doctor", "audit"}, args[0]) {
		s.eventually(fmt.Sprintf("muster %s prints %q", command, texts), right)
	} else if !right() {
		s.t.Errorf("muster %s: want exit code %d and %q", command, code, texts)
	}
	if id := anyDerivedID.FindString(excerpt.ReplaceAllString(output, "")); id != "" {
		s.t.Errorf("muster %s shows the id %s", command, id)
	}
}

// writeDerived writes the files of testdata/derived.txtar, and returns the port of their listener with TLS. Their
// certificate is due for renewal.
func (s *staged) writeDerived() (tlsPort string) {
	s.t.Helper()
	key, keyErr := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	template := &x509.Certificate{DNSNames: []string{"shop.test"}, NotBefore: time.Now().AddDate(0, -3, 0), NotAfter: time.Now().Add(5 * time.Hour)}
	cert, certErr := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	private, privateErr := x509.MarshalPKCS8PrivateKey(key)
	archive, err := txtar.ParseFile("testdata/derived.txtar")
	if err = errors.Join(err, keyErr, certErr, privateErr); err != nil {
		s.t.Fatal(err)
	}
	port := func() string {
		_, port, _ := net.SplitHostPort(ports.Addr(s.t))
		return port
	}
	block := func(kind string, data []byte) string {
		return strconv.Quote(string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: data})))
	}
	tlsPort = port()
	words := strings.NewReplacer("STREAM_PORT", port(), "HTTP_PORT", port(), "PLAIN_PORT", port(), "TLS_PORT", tlsPort,
		"CERTIFICATE", block("CERTIFICATE", cert), "PRIVATE_KEY", block("PRIVATE KEY", private))
	derive := regexp.MustCompile(`ID\(([^)]*)\)`)
	for _, f := range archive.Files {
		s.write(f.Name, derive.ReplaceAllStringFunc(words.Replace(string(f.Data)), func(call string) string {
			return resource.GeneratedID(derive.FindStringSubmatch(call)[1])
		}))
	}
	return tlsPort
}

// The group has objects of every kind with derived ids, and the commands provoke what mentions them.
func TestNames_NoCommandShowsADerivedID(t *testing.T) {
	t.Parallel()
	s := &staged{testCluster: startCluster(t, 1)}
	tlsPort := s.writeDerived()
	s.muster("group", "create", "default")
	s.muster("apply", "a.yaml")
	background(t, s.dir, nil, "gateway", "--node-id", "gw-0", "--data-dir", "gw-0", "--servers", s.members["a"].said.await(t, `xDS on (\S+)\. `)[1],
		"--insecure", "--http-addr", ports.Addr(t), "--https-addr", "", "--ops-addr", "", "--label", "site=0")
	s.muster("wait")
	const invalid, conflict, failed = cmdline.ExitInvalid, cmdline.ExitConflict, cmdline.ExitTimeout

	s.named(0, "lint all.yaml", "21 resources, 1 warning")
	s.named(invalid, "lint all.yaml twice.yaml", "service/shop is also defined")
	s.named(invalid, "lint all.yaml wrong.yaml", "service/db is of type stream", "ssl/shop.test is not of type client")
	s.named(cmdline.ExitDifferent, "diff -f all.yaml", "+ route/orders", `service_id: "shop"`, `upstream_id: "canary"`, `group_id: "gold"`)
	s.named(0, "apply all.yaml --wait", "route/GET /health created", "credential/ann/laptop created", "ssl/shop.test created")
	s.named(0, "get", "route/blog/all", "route/shop/all", "→ service/shop", "→ upstream/pool", "plugin_config/open", "consumer_group/gold", "on inner", "not checked", "(in 4h)")
	s.named(0, "get routes -l team=a --search shop.test", "route/orders", "GET shop.test /v1/orders")
	for _, object := range []string{
		"route/GET~/health", "route/shop/all", "route/HTTPRoute/web/store/0", "upstream/web--store--80", "stream_route/postgres", "listener/inner",
		"credential/ann/laptop", "credential/ann/basic-auth", "ssl/shop.test", "global_rule/request-id",
	} {
		s.named(0, "get "+object, strings.ReplaceAll(object[strings.LastIndex(object, "/"):], "~", " "))
		s.named(0, "history "+object, "r2 ", "1 created")
	}
	s.named(invalid, "get route/all", "route/blog/all, route/shop/all")
	s.named(0, "__complete get route o", "orders\n", "shop/all\n")
	s.named(0, "trace https://shop.test:"+tlsPort+"/v1/orders", "Certificate:  shop.test", "orders", `"upstream_id":"canary"`, "plugin_config/open")
	s.named(0, "trace http://shop.test/v1/other -X POST --listener inner", "Listener:  inner")
	s.named(0, "trace http://nowhere.test/health -X POST")
	s.named(0, "upstream status", "service/shop")
	s.named(0, "dp show gw-0", "of service/shop/canary")
	s.named(failed, "doctor", "a certificate in ssl/shop.test expires", "service/shop")

	s.named(invalid, "apply wrong.yaml", "ssl/shop.test is not of type client")
	s.named(invalid, "delete upstream/pool --yes", "service/blog.upstream_id", "upstream/pool would be deleted")
	s.named(invalid, "delete ssl/shop.test consumer_group/gold listener/inner --yes", "consumer_group/gold would be deleted")
	s.named(0, "apply partly.yaml --skip-invalid --dry-run", "route/late is closed")
	s.named(invalid, "apply all.yaml --selector team=b", "has the label")
	s.named(invalid, "sync a.yaml", "route/GET /health", "credential/ann/basic-auth", "global_rule/request-id")
	s.named(invalid, "sync a.yaml --kind upstreams", "upstream/pool is not in the files, but service/blog needs it")
	s.named(0, "apply unguarded.yaml --dry-run", "route/orders")

	s.muster("group", "create", "live")
	s.named(invalid, "promote --from default --to live --only route/GET~/health --dry-run", "upstream/pool does not exist")
	s.named(invalid, "promote --from default --to live", "service/blog")

	s.muster("group", "quota", "default", "--deny-xds-resources=false")
	s.named(failed, "apply refused.yaml --wait", "refused xds_resource/raw")
	s.named(failed, "dp status --exit-code", "refused xds_resource/raw")
	s.named(0, "dp show gw-0", "+ xds_resource/raw")
	s.named(failed, "wait", "refused xds_resource/raw")
	s.named(failed, "doctor", "refused xds_resource/raw")
	s.named(0, "rollback --to r2 --yes --wait", "xds_resource/raw deleted")
	s.named(cmdline.ExitReverted, "apply refused.yaml --wait"+oneCanary, "refused xds_resource/raw")
	s.named(0, "history", "refused xds_resource/raw")

	s.named(0, "delete service/blog --yes"+oneCanary, "route/all deleted")
	s.named(0, "rollout status", "service/blog, route/all")
	s.named(conflict, "apply all.yaml", "service/blog is staged")
	s.named(0, "delete service/blog credential/ann/laptop --yes --now", "credential/ann/laptop deleted")
	s.named(cmdline.ExitDifferent, "diff r2", "- service/blog", `upstream_id: "pool"`)
	s.named(0, "history route/blog/all", "1 deleted", "1 created")
	s.named(0, "history credential/ann/laptop", "1 deleted", "1 created")
	s.named(invalid, "rollback --to r2", "+ service/blog")
	s.named(0, "get ssl/shop.test --reveal-secrets")
	s.named(0, "group delete default --force --yes")
	s.named(0, "audit", "created service/shop", "deleted credential/ann/laptop", "deleted xds_resource/raw", "deleted consumer/ann")
	if records := s.muster("audit", "-o", "json"); !strings.Contains(records, "service/"+resource.GeneratedID("shop")) {
		t.Errorf("JSON has lost the ids: %s", records)
	}
}
