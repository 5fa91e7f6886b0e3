package translate_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/txtar"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/musterhq/muster/ingress/translate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the expectations in testdata")

func options() translate.Options {
	return translate.Options{Controller: "example.com/muster", Service: translate.Key{Kind: "Service", Namespace: "muster", Name: "envoy"}, Plugins: plugin.Set()}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// keyPair returns a new certificate and its key as entries of a Secret.
func keyPair(name string) (cert, key string) {
	private, template := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), &x509.Certificate{Subject: pkix.Name{CommonName: name}, DNSNames: []string{"test"}}
	entry := func(kind string, der []byte) string {
		return base64.StdEncoding.EncodeToString(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	return entry("CERTIFICATE", must(x509.CreateCertificate(rand.Reader, template, template, private.Public(), private))),
		entry("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(private)))
}

func decoded(entry string) string { return string(must(base64.StdEncoding.DecodeString(entry))) }

// subject returns the name of a certificate in PEM, empty for none.
func subject(cert string) string {
	block, _ := pem.Decode([]byte(cert))
	if block == nil {
		return ""
	}
	return must(x509.ParseCertificate(block.Bytes)).Subject.CommonName
}

func decode(list string) (objects []*translate.Object) {
	var all []map[string]any
	must(0, yaml.Unmarshal([]byte(list), &all))
	kinds := translate.Kinds()
	for _, fields := range all {
		kind := kinds[slices.IndexFunc(kinds, func(k translate.Kind) bool { return k.Name == fields["kind"] })]
		fields["apiVersion"] = strings.TrimPrefix(kind.Group+"/"+kind.Versions[0], "/")
		objects = append(objects, must(kind.Decode(fields)))
	}
	return objects
}

// load reads testdata/base.yaml and further objects. $cert and $key are entries of a Secret.
func load(list string) translate.Cluster {
	cert, key := keyPair("base")
	cluster := translate.Cluster{}
	for _, o := range decode(strings.NewReplacer("$cert", cert, "$key", key).Replace(string(must(os.ReadFile("testdata/base.yaml"))) + list)) {
		cluster.Add(o)
	}
	return cluster
}

// TestTranslate translates cluster.yaml of each archive; the other files are what comes out.
func TestTranslate(t *testing.T) {
	for _, name := range must(filepath.Glob("testdata/*.txtar")) {
		t.Run(filepath.Base(name), func(t *testing.T) {
			archive := must(txtar.ParseFile(name))
			want, plan := txtar.Format(archive), translate.Translate(load(string(archive.Files[0].Data)), options(), nil)
			archive.Files = append(archive.Files[:1], txtar.File{Name: "status", Data: statusOf(plan)}, txtar.File{Name: "group", Data: groupOf(t, plan)})
			if got := txtar.Format(archive); *rewrite {
				must(0, os.WriteFile(name, got, 0o644))
			} else if diff := cmp.Diff(string(want), string(got)); diff != "" {
				t.Errorf("(-want +got)\n%s", diff)
			}
		})
	}
}

// Each object of each case goes and comes back.
func TestTranslate_ThePlanBeforeMakesNoDifference(t *testing.T) {
	o := options()
	for _, name := range must(filepath.Glob("testdata/*.txtar")) {
		cluster := load(string(must(txtar.ParseFile(name)).Files[0].Data))
		plan, updated := translate.Translate(cluster, o, nil), translate.Translate(cluster, o, nil)
		for _, object := range objectsOf(cluster) {
			for _, change := range []func(*translate.Object){cluster.Remove, cluster.Add} {
				change(object)
				plan = translate.Translate(cluster, o, plan)
				if updated.Update(cluster, []translate.Key{object.Key()}); object.Kind == "EndpointSlice" {
					updated.Refresh(cluster, translate.ServiceOf(object))
				}
				want := summary(translate.Translate(cluster, o, nil))
				if diff := cmp.Diff(want, summary(plan)) + cmp.Diff(want, summary(updated)); diff != "" {
					t.Fatalf("%s, %s:\n%s", name, object.Key(), diff)
				}
			}
		}
	}
}

// groupOf returns a line for each item, and fails unless a server would take them.
func groupOf(t *testing.T, plan *translate.Plan) []byte {
	var lines []string
	commit := &musterv1.CommitCommand{Group: "g"}
	for key, item := range plan.Items {
		commit.Changes = append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: item.Resource}})
		if problems, _ := (resource.Validator{Plugins: plugin.Set()}).Resource(item.Resource).Warnings(); len(problems) > 0 {
			t.Error(problems)
		}
		lines = append(lines, resource.KindName(key.Kind)+" "+string(must(json.Marshal(json.RawMessage(must(resource.EncodeObject(item.Resource)))))))
	}
	s, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: state.GroupLevel}}})
	s, result := s.Apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}})
	group, _ := s.Group("g")
	if _, _, problems := compile.Full(group.View()); result.Err != nil || len(problems) > 0 {
		t.Error(result.Err, problems)
	}
	slices.Sort(lines)
	return regexp.MustCompile(`-----BEGIN[^"]*|\b[0-9a-f]{12,}\b`).ReplaceAll([]byte(strings.Join(lines, "\n")), []byte("…"))
}

func statusOf(plan *translate.Plan) (out []byte) {
	line := func(of string, conditions []metav1.Condition) {
		out = append(out, of...)
		for _, c := range conditions {
			if out = fmt.Append(out, " ", c.Type); c.Message != "" {
				out = fmt.Appendf(out, "=%s (%s: %s)", c.Status, c.Reason, c.Message)
			}
		}
		out = append(out, '\n')
	}
	for _, key := range slices.SortedFunc(maps.Keys(plan.Reports), func(a, b translate.Key) int { return strings.Compare(a.String(), b.String()) }) {
		r := plan.Reports[key]
		status := r.Status(r.Object.Status, translate.Delivery{}, time.Time{})
		line(key.String(), status.Conditions)
		for _, l := range status.Listeners {
			line(fmt.Sprintf("  listener %s, %d routes:", l.Name, l.AttachedRoutes), l.Conditions)
		}
		for _, p := range slices.Concat(status.Parents, status.Ancestors) {
			line("  "+p.ControllerName+":", p.Conditions)
		}
		for _, warning := range r.Warnings {
			line("  warning: "+warning, nil)
		}
		if s := plan.Services[key]; s != nil {
			line("  service "+string(must(json.Marshal(s.Spec))), nil)
		}
	}
	for _, name := range plan.Obsolete {
		line("obsolete: "+name, nil)
	}
	return out
}

func routes(n int) string {
	list := "- {kind: Gateway, metadata: {namespace: shop, name: web}, spec: {gatewayClassName: muster, listeners: [{name: http, port: 80, protocol: HTTP}]}}\n"
	for i := range n {
		list += fmt.Sprintf("- {kind: HTTPRoute, metadata: {namespace: shop, name: r%d}, spec: {parentRefs: [{name: web}], hostnames: [r%[1]d.test], rules: [{backendRefs: [{name: orders, port: 80}]}]}}\n", i)
	}
	return list
}

func TestPlan_EndpointsChangeOneItemAsANewPlanWould(t *testing.T) {
	plan := translate.Translate(load(routes(3)), options(), nil)
	after := load(routes(3) + `- {kind: EndpointSlice, metadata: {namespace: shop, name: more, labels: {kubernetes.io/service-name: orders}},
    addressType: IPv4, ports: [{name: http, port: 8080}], endpoints: [{addresses: [10.0.0.9]}]}`)
	if keys := plan.Refresh(after, translate.Key{Kind: "Service", Namespace: "shop", Name: "orders"}); len(keys) != 1 {
		t.Errorf("changed: %v", keys)
	}
	if diff := cmp.Diff(string(groupOf(t, translate.Translate(after, options(), nil))), string(groupOf(t, plan))); diff != "" {
		t.Error(diff)
	}
	if plan.Reads(translate.Key{Kind: "Secret", Namespace: "shop", Name: "tls"}) {
		t.Error("a Secret that nothing names needs a new plan")
	}
}

func TestTranslate_OlderBackendTLSPoliciesAreHonoured(t *testing.T) {
	const target = `{group: "", kind: Service, name: orders}`
	kinds := translate.Kinds()
	kind := kinds[slices.IndexFunc(kinds, func(k translate.Kind) bool { return k.Name == "BackendTLSPolicy" })]
	for version, spec := range map[string]string{
		"v1":       "targetRefs: [" + target + "], validation: {hostname: orders.test, caCertificateRefs: [{group: '', kind: Secret, name: tls}]}",
		"v1alpha3": "targetRefs: [" + target + "], validation: {hostname: orders.test, caCertificateRefs: [{group: '', kind: Secret, name: tls}]}",
		"v1alpha2": "targetRef: {group: '', kind: Service, namespace: shop, name: orders}, tls: {hostname: orders.test, caCertRefs: [{group: '', kind: Secret, name: tls}]}",
	} {
		cluster := load(routes(1) + "- {kind: BackendTLSPolicy, metadata: {namespace: shop, name: orders}, spec: {" + spec + "}}")
		cluster.Add(kind.Served(version))
		plan := translate.Translate(cluster, options(), nil)
		if group := string(groupOf(t, plan)); !slices.Contains(kind.Versions, version) || !strings.Contains(group, `"sni":"orders.test"`) || !strings.Contains(group, `"ca":`) {
			t.Errorf("%s is not honoured:\n%s", version, group)
		}
		if status := string(statusOf(plan)); strings.Contains(status, "UnsupportedVersion") != (version != "v1") {
			t.Errorf("%s:\n%s", version, status)
		}
	}
}

func BenchmarkTranslate1000RoutesAgain(b *testing.B) {
	cluster, o := load(routes(1000)), options()
	plan := translate.Translate(cluster, o, nil)
	for b.Loop() {
		plan = translate.Translate(cluster, o, plan)
	}
}
