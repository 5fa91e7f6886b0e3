package compile_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

func consumer(t testing.TB, name string) *musterv1.Resource { return keyed(t, name, "key-of-"+name) }

func keyed(t testing.TB, name, key string) *musterv1.Resource {
	return &musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: &musterv1.Consumer{
		Username: name, Plugins: map[string]*structpb.Struct{"key-auth": object(t, map[string]any{"key": key})},
	}}}
}

func certificate(id, cert string) *musterv1.Resource {
	return &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: id, Snis: []string{id + ".example.com"}, Cert: cert, Key: "key"}}}
}

func rule(t testing.TB, plugin string, config map[string]any) *musterv1.Resource {
	return &musterv1.Resource{Kind: &musterv1.Resource_GlobalRule{GlobalRule: &musterv1.GlobalRule{
		Id: plugin, Plugins: map[string]*structpb.Struct{plugin: object(t, config)},
	}}}
}

// Each kind of change of a group of 2,000 services on one host, and all that
// travels for it.
func TestNext_SendsOnlyWhatChanged(t *testing.T) {
	const n = 2000
	one := shapes[0]
	st := newStore(t)
	st.commit(append(one.group(n), consumer(t, "alice"), certificate("one", "c1")))
	compiled, _, problems := compile.Full(st.group().View())
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	route := one.route(7, 0)
	route.GetRoute().Plugins = map[string]*structpb.Struct{"limit-count": object(t, map[string]any{"count": 1.0, "time_window": 1.0})}
	retries := one.service(7, 9) // as it then is
	retries.GetService().Upstream.Retries = proto.Int32(1)
	fresh := one.group(n + 1)
	const (
		mark    = 40   // the bytes of a route's mark, without a digest
		slashes = 3400 // those of the script that checks slashes, and of its headers
		windows = 450  // those of a limit's step and configuration for agents
	)
	for _, c := range []struct {
		change string
		put    []*musterv1.Resource
		remove []resource.Key
		sends  []string
		most   int // bytes
	}{
		{"nothing", []*musterv1.Resource{one.route(7, 0)}, nil, nil, 0},
		{"a route's timeout", []*musterv1.Resource{one.route(7, 9)}, nil, []string{"+VirtualHost muster/api.example.com|svc7"}, 300 + 2*mark},
		{"a node", []*musterv1.Resource{one.service(7, 9)}, nil, []string{"+ClusterLoadAssignment service/s7"}, 60},
		{"an upstream's retries", []*musterv1.Resource{retries}, nil, []string{"+VirtualHost muster/api.example.com|svc7"}, 400 + mark},
		{"a limit", []*musterv1.Resource{route}, nil, []string{"+TypedExtensionConfig limits/01", "+VirtualHost muster/api.example.com|svc7", "+Secret secret/extension/limit-count/windows/route/r7"}, 800 + 3*mark + windows},
		{"the limit away", []*musterv1.Resource{one.route(7, 0)}, nil, []string{"+TypedExtensionConfig limits/01", "+VirtualHost muster/api.example.com|svc7", "-Secret secret/extension/limit-count/windows/route/r7"}, 500 + 2*mark},
		{"a consumer", []*musterv1.Resource{consumer(t, "bob")}, nil, []string{"+TypedExtensionConfig key-auth", "+TypedExtensionConfig global.key-auth", "+TypedExtensionConfig few-keys"}, 3800},
		{"a rotated certificate", []*musterv1.Resource{certificate("one", "c2")}, nil, []string{"+Secret ssl/one"}, 60},
		{"a certificate", []*musterv1.Resource{certificate("two", "c1")}, nil, []string{"+Secret ssl/two", "+Listener https"}, 31000}, // the chain of filters grows with each plugin
		{"a global rule", []*musterv1.Resource{rule(t, "ip-restriction", map[string]any{"blacklist": []any{"192.0.2.1"}})}, nil, []string{"+RouteConfiguration muster"}, 2600 + slashes},
		{"a global rule that asks for keys", []*musterv1.Resource{rule(t, "key-auth", nil)}, nil, []string{"+RouteConfiguration muster"}, 3600 + slashes},
		{"the first logger", []*musterv1.Resource{rule(t, "http-logger", map[string]any{"uri": "http://a"})}, nil, []string{
			"+Secret secret/extension/http-logger/global_rule/http-logger", "+TypedExtensionConfig muster.logs", "+RouteConfiguration muster",
		}, 6100 + slashes},
		{"a logger's store and format", []*musterv1.Resource{rule(t, "http-logger", map[string]any{"uri": "http://b", "log_format": map[string]any{"a": "$http_a"}})}, nil, []string{
			"+Secret secret/extension/http-logger/global_rule/http-logger",
		}, 500},
		{"a plugin in Go", []*musterv1.Resource{rule(t, "hmac-auth", nil)}, nil, []string{"+RouteConfiguration muster", "+Secret secret/extension/hmac-auth/global_rule/hmac-auth"}, 5000 + slashes},
		{"a field of it", []*musterv1.Resource{rule(t, "hmac-auth", map[string]any{"realm": "r"})}, nil, []string{"+Secret secret/extension/hmac-auth/global_rule/hmac-auth"}, 300},
		{"a service and its route", []*musterv1.Resource{fresh[n], fresh[2*n+1]}, nil, []string{
			"+Cluster service/s2000", "+ClusterLoadAssignment service/s2000", "+VirtualHost muster/api.example.com|svc2000",
		}, 1000},
		{"the same away", nil, []resource.Key{{Kind: musterv1.Kind_KIND_SERVICE, ID: "s2000"}}, []string{
			"-Cluster service/s2000", "-ClusterLoadAssignment service/s2000", "-VirtualHost muster/api.example.com|svc2000",
		}, 0},
	} {
		t.Run(c.change, func(t *testing.T) {
			view, changes := st.commit(c.put, c.remove...)
			next, delta, problems := compiled.Next(view, changes)
			if len(problems) > 0 {
				t.Fatal(problems)
			}
			compiled = next
			var sends []string
			bytes := 0
			for _, r := range delta.Upsert {
				sends = append(sends, "+"+short(r.TypeURL)+" "+r.Name)
				if r.TypeURL != wire.ClusterType || r.Name == "" {
					bytes += len(r.Body)
				}
			}
			for _, k := range delta.Remove {
				sends = append(sends, "-"+short(k.TypeURL)+" "+k.Name)
			}
			if !sameSet(sends, c.sends) {
				t.Errorf("sends %s", strings.Join(sends, ", "))
			}
			if bytes > c.most {
				t.Errorf("sends %d bytes", bytes)
			}
		})
	}
}

// allShards is how many shards a group's API keys are spread over.
const allShards = 64

// Few keys stand in the filters themselves, many in shards, of which a change sends its own.
func TestNext_FewAndManyKeys(t *testing.T) {
	st := newStore(t)
	st.commit(shapes[0].group(1))
	compiled, _, _ := compile.Full(st.group().View())
	change := func(put []*musterv1.Resource, remove ...resource.Key) (shards, others []string) {
		t.Helper()
		view, changes := st.commit(put, remove...)
		next, delta, problems := compiled.Next(view, changes)
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		compiled = next
		sort := func(sign, name string) {
			if strings.HasPrefix(name, "key-auth/") {
				shards = append(shards, sign+name)
			} else {
				others = append(others, sign+name)
			}
		}
		for _, r := range delta.Upsert {
			sort("+", r.Name)
		}
		for _, k := range delta.Remove {
			sort("-", k.Name)
		}
		return shards, others
	}
	alice := resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: "alice"}
	var many []*musterv1.Resource
	var ids []resource.Key
	for i := range plugin.FewBytes / 20 {
		name := fmt.Sprintf("user-%03d", i)
		many, ids = append(many, consumer(t, name)), append(ids, resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: name})
	}
	filters := []string{"+key-auth", "+global.key-auth", "+few-keys"}
	for range 2 {
		for _, step := range []struct {
			name   string
			put    []*musterv1.Resource
			remove []resource.Key
			shards int
			first  string
			others []string
		}{
			{"the first key", []*musterv1.Resource{consumer(t, "alice")}, nil, 0, "", append(filters, "+muster")},
			{"a changed one", []*musterv1.Resource{keyed(t, "alice", "another")}, nil, 0, "", filters},
			{"many", many, nil, allShards, "+key-auth/00", append(filters, "+key-hash", "+http")},
			{"one of many changed", []*musterv1.Resource{consumer(t, "alice")}, nil, 2, "+" + min(plugin.KeyShard("another"), plugin.KeyShard("key-of-alice")), []string{"+few-keys"}},
			{"few again", nil, ids, allShards, "-key-auth/00", append(filters, "-key-hash", "+http")},
			{"the last key", nil, []resource.Key{alice}, 0, "", append(filters, "+muster")},
		} {
			shards, others := change(step.put, step.remove...)
			if len(shards) != step.shards || len(shards) > 0 && shards[0] != step.first || !sameSet(others, step.others) {
				t.Errorf("%s: %d shards and %v", step.name, len(shards), others)
			}
		}
	}
}

// A publisher may skip the revision with many keys, and another server may start after it.
func TestNext_KeyShardsEqualsFull(t *testing.T) {
	st := newStore(t)
	view, _ := st.commit([]*musterv1.Resource{consumer(t, "alice")})
	few, _, _ := compile.Full(view)
	revision := st.group().Revision()
	other := &musterv1.Change{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_ConsumerGroup{ConsumerGroup: &musterv1.ConsumerGroup{Id: "c"}}}}}
	st.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Changes: []*musterv1.Change{other}, KeyShards: true}}})
	changes, _ := st.group().Changes(revision, revision+1)
	kept, delta, _ := few.Next(st.group().View(), changes)
	_, full, _ := compile.Full(st.group().View())
	bodies := map[compile.Key]string{}
	for _, r := range delta.Upsert {
		bodies[r.Key] = string(r.Body)
	}
	compared := 0
	for _, r := range full.Upsert {
		if plugin.IsKeyShard(r.Name) || r.Name == plugin.KeyFilter {
			if compared++; bodies[r.Key] != string(r.Body) {
				t.Errorf("%s differs from a full compilation", r.Name)
			}
		}
	}
	if compared != 65 {
		t.Errorf("compared %d resources, want the filter and 64 shards", compared)
	}
	if last, delta, _ := kept.Next(st.commit(nil, resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: "alice"})); last.LeftShards() || len(delta.Remove) > 0 {
		t.Errorf("deleting the last key: LeftShards = %t, removed %v", last.LeftShards(), delta.Remove)
	}
}

func sameSet(a, b []string) bool {
	count := map[string]int{}
	for _, s := range a {
		count[s]++
	}
	for _, s := range b {
		count[s]--
	}
	for _, n := range count {
		if n != 0 {
			return false
		}
	}
	return true
}

// A compilation goes on being usable beside the ones made from it.
func TestNext_LeavesItsReceiverUnchanged(t *testing.T) {
	st := newStore(t)
	st.commit(shapes[0].group(20))
	base, _, _ := compile.Full(st.group().View())
	view, changes := st.commit([]*musterv1.Resource{shapes[0].route(3, 1)})
	_, first, _ := base.Next(view, changes)
	for i := range 5 {
		base.Next(view, changes)
		_, again, _ := base.Next(view, changes)
		if fmt.Sprint(again) != fmt.Sprint(first) {
			t.Fatalf("run %d differs", i)
		}
	}
}

func TestResource_OriginsNearestFirst(t *testing.T) {
	st := newStore(t)
	st.commit(append(shapes[0].group(2), &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{
		Id: "fallback", Uris: []string{"/*"}, Hosts: []string{"api.example.com"}, Upstream: &musterv1.Upstream{},
	}}}))
	_, delta, _ := compile.Full(st.group().View())
	want := map[string]string{
		"VirtualHost muster/api.example.com|svc1": "route/r1 service/s1 route/fallback",
		"VirtualHost muster/api.example.com|":     "route/fallback",
		"Cluster service/s1":                      "service/s1",
		"Cluster route/fallback":                  "route/fallback",
	}
	for _, r := range delta.Upsert {
		origins := make([]string, len(r.Origins))
		for i, o := range r.Origins {
			origins[i] = o.String()
		}
		name := short(r.TypeURL) + " " + r.Name
		if w, found := want[name]; found && w != strings.Join(origins, " ") {
			t.Errorf("%s comes of %v, want %s", name, origins, w)
		}
		delete(want, name)
	}
	if len(want) > 0 {
		t.Errorf("not compiled: %v", want)
	}
}

// Draining TLS filter chains go on using few-keys after the group has got many keys.
func TestNext_FewKeysKeepsTheOldest(t *testing.T) {
	st := newStore(t)
	st.commit([]*musterv1.Resource{consumer(t, "zoe")})
	var many []*musterv1.Resource
	for i := range plugin.FewBytes {
		many = append(many, consumer(t, fmt.Sprintf("user-%04d", i)))
	}
	view, _ := st.commit(many)
	_, delta, _ := compile.Full(view)
	i := slices.IndexFunc(delta.Upsert, func(r compile.Resource) bool { return r.Name == plugin.FewKeys })
	if i < 0 {
		t.Fatal("there is no such resource")
	}
	if body := string(delta.Upsert[i].Body); !strings.Contains(body, "key-of-zoe") || len(body) > 2*plugin.FewBytes {
		t.Errorf("it has %d bytes, and must be small and hold the oldest key", len(body))
	}
}
