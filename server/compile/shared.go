package compile

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// ssl compiles a certificate object.
func (t *txn) ssl(key resource.Key, s *musterv1.Ssl) {
	t.listener = t.listener || !t.onlyRenewed(key)
	var resources []Resource
	if len(t.obstacles(key)) > 0 {
		t.referrers(key)
	}
	if s != nil {
		t.problem(key, refuseSsl(s)...)
		t.fail(key, closedSsl, t.sslProblems(s))
		for _, secret := range secretsOf(s) {
			resources = append(resources, Resource{Key: Key{wire.SecretType, secret.GetName()}, Body: marshal(secret)})
		}
	}
	if len(t.deletedSecrets(key)) > 0 {
		resources = nil // data planes would refuse them, and keep the old key
	}
	t.own(key, resources)
}

// sslProblems returns why a certificate object cannot be served.
func (t *txn) sslProblems(s *musterv1.Ssl) resource.Problems {
	return slices.Concat(t.obstacles(resource.Key{Kind: musterv1.Kind_KIND_SSL, ID: s.GetId()}), refuseSsl(s))
}

// realIPFormat is the value of X-Real-IP in the route configuration, "" for none.
func realIPFormat(parts *radix.Node[part]) string {
	return plugin.RealIPFormat(func(name string) bool { return holds(parts, "\x00"+name+"\x00") })
}

// compileShared compiles resources that many objects share.
func (t *txn) compileShared() {
	t.checkUnique()
	t.chooseKeyForm()
	now, before := t.parts.Root(), t.from.parts.Root()
	if t.ruleSet || t.listener || len(t.stale) > 0 && (t.consumersChangedRemoval() || !slices.Equal(t.common(now), t.common(before)) || realIPFormat(now) != realIPFormat(before)) {
		t.globalRules()
	}
	for name, prefix := range map[string]string{plugin.FileLogger: loggerParts, plugin.OpenTelemetry: traceParts, plugin.ProxiesPart: proxyParts} {
		if _, stale := t.stale[name]; stale && !slices.EqualFunc(partsAt(t.parts.Root(), prefix), partsAt(t.from.parts.Root(), prefix), part.equal) {
			t.listener = true
		}
	}
	t.listener = t.listener || t.chainsChanged()
	if t.listener || t.streams {
		listeners, taken := t.listeners()
		if t.listener {
			// A listener that had connections may get requests under the same name.
			t.hold(resource.Key{Kind: musterv1.Kind_KIND_STREAM_ROUTE}, nil)
			t.requestListeners(listeners)
		}
		t.streamListeners(listeners, taken)
	}
	t.recountAnonymous()
	t.compileParts()
	t.warnOfReplacedLimits()
}

// globalRules compiles all global rules into the route configuration, and the responses to challenges, which pass none.
func (t *txn) globalRules() {
	perFilter := map[string]*anypb.Any{}
	settings, _ := t.settings()
	headers, hidden := responseDefaults(t.view, settings)
	toUpstream := []*corev3.HeaderValueOption{resendHeader()}
	var origins []resource.Key
	var private []string
	var all []plugin.Configured
	var outputs []*plugin.Output
	add := func(output *plugin.Output) {
		outputs = append(outputs, output)
		plugin.AddFilters(perFilter, output.PerFilter)
		toUpstream = append(toUpstream, output.RequestHeaders...)
		headers = append(headers, output.ResponseHeaders...)
		private = append(private, output.PrivateHeaders...)
	}
	rules := t.plugins.CompileGlobalRules(rulesOf(t.view))
	for _, rule := range rules {
		origins, all = append(origins, rule.Key), append(all, rule.Configs...)
	}
	for _, rule := range rules {
		key, output := rule.Key, rule.Output
		output.Parts = append(output.Parts, t.removeCredentialsOfRule(rule, all)...)
		t.problem(key, rule.Problems...)
		if err := t.acceptance.output(output); err != nil {
			// A stored rule is tolerated. Withholding the revision would stop the data planes that accept it,
			// and one that rejects it has no route without it.
			p := rejection(key, err)
			p.Warning = true
			t.problem(key, p)
		}
		t.warn(key, output.Warnings)
		t.warnOfOverrides(rule.Overrides)
		t.fail(key, withoutPlugin, output.Skipped)
		add(output)
		e, _ := t.view.Get(key)
		t.share(key, append(output.Parts, t.establishedByRule(key, e.Served().GetGlobalRule())...))
	}
	// The order of code does not depend on owners.
	slices.SortStableFunc(all, func(a, b plugin.Configured) int { return strings.Compare(a.Origin.ID, b.Origin.ID) })
	add(t.compileGlobalCode(all))
	plugin.AddFilters(perFilter, t.plainHTTPRefusals())
	if format := realIPFormat(t.parts.Root()); format != "" {
		toUpstream = slices.Insert(toUpstream, 1, headerOption(realIP, format, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD))
	}
	for _, f := range t.common(t.parts.Root()) {
		if perFilter[f.Name] == nil { // a global rule may have added its settings
			perFilter[f.Name] = packed(f.Common)
		} else if f.Name == wire.ExtensionFilter || f.Name == wire.AccessFilter { // the steps add up
			plugin.AddFilters(perFilter, map[string]*anypb.Any{f.Name: packed(f.Common)})
		}
		beside := f.Beside()
		plugin.AddFilters(perFilter, beside.PerFilter)
		private = append(private, beside.PrivateHeaders...)
		if f.Name == wire.AccessFilter {
			private = append(private, wire.CountedHeader)
		}
		if f.Name == plugin.RealIP {
			toUpstream = append(toUpstream, headerOption(realIP, wire.RealClientFormat, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD))
		}
	}
	private = append(private, wire.RouteKeyHeader, wire.BasicHeader, wire.UnclearKeyHeader, wire.WindowedHeader, t.guardsMarkHeader(outputs, perFilter))
	private = append(private, plugin.RemovalNotes()...)
	perFilter[wire.AllLimits] = packed(&routev3.FilterConfig{Disabled: true})
	if t.keepsSlashes {
		private = append(private, plugin.CheckSlashes(perFilter)...)
	}
	t.compileChallenges(perFilter)
	t.put(Resource{
		Key:     Key{wire.RouteConfigurationType, RouteConfig},
		Origins: origins,
		Body: marshal(&routev3.RouteConfiguration{
			Name:                    RouteConfig,
			Vhds:                    &routev3.Vhds{ConfigSource: ads()},
			VhostHeader:             wire.RouteKeyHeader,
			TypedPerFilterConfig:    perFilter,
			RequestHeadersToAdd:     toUpstream,
			RequestHeadersToRemove:  append(private, wire.HostHeader, wire.PathHeader, wire.LoginHeader, openid.CookiesHeader, wire.ReturnHeader, wire.ClientHeader, wire.TokenHeader, wire.AskHeader, wire.RandomHeader, wire.ChunkedHeader),
			ResponseHeadersToAdd:    headers,
			ResponseHeadersToRemove: hidden,
		}),
	})
}

// settings returns those of the group, nil when it has none, and where they come from.
func (t *txn) settings() (*musterv1.Settings, []resource.Key) {
	e, found := t.view.Get(resource.SettingsKey())
	if !found {
		return nil, nil
	}
	return e.Served().GetSettings(), []resource.Key{e.Key}
}

// requestListeners compiles the listeners for HTTP.
func (t *txn) requestListeners(all map[string]*musterv1.Listener) {
	settings, from := t.settings()
	settings = t.withProxiesOfRule(settings, from)
	offers, seen := t.offers(), t.telemetry(settings)
	filters, logins := t.chains()
	from = append(from, logins...)
	var resources []Resource
	for _, id := range slices.Sorted(maps.Keys(all)) {
		object, origins := all[id], slices.Clone(from)
		if object.GetId() != "" {
			origins = append([]resource.Key{listenerKey(id)}, origins...)
		}
		var l *listenerv3.Listener
		switch {
		case resource.ForConnections(object):
			continue
		case object.GetProtocol() != ListenerHTTPS:
			l = httpListener(object, settings, filters, seen)
		default:
			offers := t.offersOf(object, offers)
			if l = httpsListener(object, settings, filters, seen, offers); l == nil {
				continue
			}
			var ssls []resource.Key
			for _, o := range offers {
				ssls = append(ssls, resource.Key{Kind: musterv1.Kind_KIND_SSL, ID: o.ssl.GetId()})
			}
			origins = append(slices.Compact(ssls), origins...)
		}
		for _, chain := range l.GetFilterChains() { // they share their filters until they are encoded
			t.meter.planMessage(listenerKey(id), chain)
		}
		r := Resource{Key: Key{wire.ListenerType, l.GetName()}, Body: marshal(l), Origins: origins}
		r.expansion = min(expansionOf(l, wire.SharedFilters), maxListener)
		r.separate = min(expansionOf(l, wire.SharedManager), maxListener)
		resources = append(resources, r)
		if needsInternalCluster(l) {
			resources = append(resources, internalCluster(r.Name))
		}
	}
	resources = append(resources, markerSecrets()...)
	t.hold(resource.Key{Kind: musterv1.Kind_KIND_LISTENER}, resources)
}

// offer is a certificate object with those of its names that it serves, none for the default.
type offer struct {
	ssl     *musterv1.Ssl
	names   []string
	created uint64 // the ssl's first revision
}

// offers lists the certificates for listeners with TLS. Envoy takes a name only once: of several
// certificates for it the first by id serves.
func (t *txn) offers() []offer {
	taken := map[string]resource.Key{}
	demanding := map[string][]string{} // by id: names whose clients need certificates
	var out []offer
	var closed []*musterv1.Ssl
	for e := range t.view.All(musterv1.Kind_KIND_SSL) {
		s := e.Served().GetSsl()
		if !serves(s) || ofListeners(s) {
			continue
		}
		if len(t.sslProblems(s)) > 0 {
			closed = append(closed, s)
			continue
		}
		var own []string
		for _, sni := range snisOf(s) {
			if other, found := taken[sni]; found {
				t.problem(e.Key, resource.Problem{
					Path: "snis", Code: resource.CodeConflict,
					Message: strconv.Quote(sni) + " is already served by " + other.String(),
					Hint: "a name can have only one ssl object; to change an ssl's names, keep the old object's id in the file, since an omitted id is derived from snis; " +
						"put further certificates for the same names in certs and keys",
				})
				continue
			}
			if taken[sni] = e.Key; sni == defaultSNI {
				out = append(out, offer{s, nil, e.Created})
			} else {
				own = append(own, sni)
			}
		}
		if len(own) > 0 {
			out = append(out, offer{s, own, e.Created})
			if s.GetClient().GetCa() != "" {
				demanding[s.GetId()] = own
			}
		}
	}
	// A client could reach the names of a closed certificate through a wildcard certificate or
	// another connection. They demand a filter chain that does not exist.
	for _, s := range closed {
		for _, sni := range snisOf(s) {
			name := coveringHost(sni)
			if _, found := taken[name]; !found {
				taken[name] = resource.Key{Kind: musterv1.Kind_KIND_SSL, ID: s.GetId()}
			}
			demanding[s.GetId()] = append(demanding[s.GetId()], name)
		}
	}
	t.put(clientCertificates(taken, demanding, t.meter))
	return out
}

// rawResource adds a raw xDS message, which is delivered as it is.
func (t *txn) rawResource(key resource.Key, x *musterv1.XdsResource) {
	at := []byte(key.String())
	if had, found := t.owned.Delete(at); found {
		for _, k := range had {
			t.raw.Delete(rawKey(k, key.ID))
			t.touched[k] = nil
		}
	}
	if x == nil || t.fail(key, leftOut, t.obstacles(key)) {
		return
	}
	r := Resource{
		Key:     Key{x.GetResource().GetTypeUrl(), rawName(x)},
		Body:    x.GetResource().GetValue(),
		Origins: []resource.Key{key},
	}
	if r.isPart() {
		t.problem(key, resource.Problem{
			Path: "name", Code: resource.CodeConflict, Hint: "give it another name",
			Message: "names that begin with " + wire.CatchAllPartPrefix + " are reserved for the parts of the catch-all virtual host",
		})
		return
	}
	if r.TypeURL == wire.VirtualHostType {
		r.View = ViewDelta
	}
	t.raw.Insert(rawKey(r.Key, key.ID), &r)
	t.owned.Insert(at, []Key{r.Key})
	t.touched[r.Key] = nil
}

func rawKey(k Key, id string) []byte { return append(append(outKey(k), 0), id...) }

// rawName is the name under which a raw message is delivered: the one given, or
// the one inside, which is the first field of every xDS message, or the id.
func rawName(x *musterv1.XdsResource) string {
	if x.GetName() != "" {
		return x.GetName()
	}
	for rest := x.GetResource().GetValue(); len(rest) > 0 && strings.HasPrefix(x.GetResource().GetTypeUrl(), "type.googleapis.com/envoy."); {
		num, kind, n := protowire.ConsumeTag(rest)
		if n < 0 {
			break
		}
		if num == 1 && kind == protowire.BytesType {
			if name, m := protowire.ConsumeString(rest[n:]); m > 0 && name != "" {
				return name
			}
		}
		m := protowire.ConsumeFieldValue(num, kind, rest[n:])
		if m < 0 {
			break
		}
		rest = rest[n+m:]
	}
	return x.GetId()
}

// clashes reports raw messages under a name that is taken.
func (t *txn) clashes(next *Compiled, k Key) {
	_, compiled := next.out.Get(outKey(k))
	if k.TypeURL == wire.ListenerType { // in the view for Envoys
		compiled = compiled || k.Name == wire.InternalTLS || strings.HasPrefix(k.Name, wire.InternalTLSPrefix)
	}
	var first *Resource
	next.raw.Root().WalkPrefix(append(outKey(k), 0), func(_ []byte, r *Resource) bool {
		switch {
		case compiled:
			t.problem(r.Origins[0], resource.Problem{
				Path: "name", Code: resource.CodeConflict,
				Message: strconv.Quote(k.Name) + " is the name of a resource of this type that is compiled from other objects", Hint: "give it another name",
			})
		case first != nil:
			t.problem(r.Origins[0], resource.Problem{
				Path: "name", Code: resource.CodeConflict,
				Message: strconv.Quote(k.Name) + " is already the name of " + first.Origins[0].String(), Hint: "give it another name",
			})
		default:
			first = r
		}
		return false
	})
}

func itoa(i int) string { return strconv.Itoa(i) }
