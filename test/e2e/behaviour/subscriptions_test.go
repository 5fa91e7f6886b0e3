package behaviour

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// Envoy frees an ECDS filter later than its chain, and crashes if one of the filter's subscriptions is updated in between.
func TestCompile_NoECDSResourceOfAChainSubscribes(t *testing.T) {
	testmode.SkipIfShort(t)
	cases, err := Load("testdata")
	if err != nil {
		t.Fatal(err)
	}
	listeners := listenerFilters{}
	for _, c := range cases {
		for name, config := range c.Configs {
			group, _ := stored(t, withFixedValues(t, config))
			for form, g := range map[string]*state.Group{"as it is": group, "with shards and TLS": withShardsAndTLS(t, group)} {
				if found := subscribingFilters(t, g.View(), listeners); len(found) > 0 {
					t.Errorf("%s, %s, %s: %v subscribe to other resources", c.Name, name, form, found)
				}
			}
		}
	}
}

// withShardsAndTLS adds enough credentials for shards, ssls that share a connection manager, and one with its own.
func withShardsAndTLS(t *testing.T, g *state.Group) *state.Group {
	text := &strings.Builder{}
	text.WriteString("ssls:\n- {id: x1, snis: [x1.invalid]}\n- {id: x2, snis: [x2.invalid]}\n- {id: x3, snis: [x3.invalid], client: {ca: ca}}\nconsumers:\n")
	for i := range 14 {
		fmt.Fprintf(text, "- {username: extra%d, plugins: {key-auth: {key: key-%032[1]d}, basic-auth: {username: extra%[1]d, password: pw-%032[1]d}}}\n", i)
	}
	file, _ := resource.DecodeFile("extra.yaml", []byte(text.String()))
	commit := &musterv1.CommitCommand{Group: g.ID()}
	for _, r := range file.Resources {
		commit.Changes = append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
	}
	outcome, err := state.Preview(g, commit, "", nil)
	if err != nil {
		t.Fatal(err)
	}
	return outcome.Group
}

// subscribingFilters returns the sorted names of the ECDS resources that a listener for Envoy uses and that have a config source.
func subscribingFilters(t *testing.T, v state.View, listeners listenerFilters) []string {
	_, delta, _ := compile.Full(v)
	used, found := map[string]bool{}, map[string]bool{}
	for _, r := range delta.Upsert {
		if r.TypeURL == wire.ListenerType {
			maps.Copy(used, listeners.of(t, r.Body))
		}
	}
	for _, r := range delta.Upsert {
		if r.TypeURL == wire.ExtensionConfigType && used[r.Name] {
			eachMessage(t, r.Body, &corev3.TypedExtensionConfig{}, func(m proto.Message) {
				if _, ok := m.(*corev3.ConfigSource); ok {
					found[r.Name] = true
				}
			})
		}
	}
	return slices.Sorted(maps.Keys(found))
}

// listenerFilters caches the ECDS names of listeners by their bodies, which most cases share and which are slow to visit.
type listenerFilters map[string]map[string]bool

func (l listenerFilters) of(t *testing.T, listener []byte) map[string]bool {
	if used, known := l[string(listener)]; known {
		return used
	}
	outer, internal, err := compile.SharedForEnvoy(listener)
	if err != nil {
		t.Fatal(err)
	}
	used := map[string]bool{}
	for _, body := range [][]byte{outer, internal} {
		eachMessage(t, body, &listenerv3.Listener{}, func(m proto.Message) {
			if f, ok := m.(discoverable); ok && f.GetConfigDiscovery() != nil {
				used[f.GetName()] = true
			}
		})
	}
	l[string(listener)] = used
	return used
}

// discoverable is a listener, network or HTTP filter, or one in a composite.
type discoverable interface {
	GetName() string
	GetConfigDiscovery() *corev3.ExtensionConfigSource
}

// eachMessage decodes body into root and visits every message in it, also within an Any.
func eachMessage(t *testing.T, body []byte, root proto.Message, visit func(proto.Message)) {
	err := proto.Unmarshal(body, root)
	if err == nil {
		err = protorange.Range(root.ProtoReflect(), func(p protopath.Values) error {
			if m, ok := p.Index(-1).Value.Interface().(protoreflect.Message); ok {
				visit(m.Interface())
			}
			return nil
		})
	}
	if err != nil {
		t.Fatal(err)
	}
}
