package cli

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// resourceRow is an object in the table of get.
type resourceRow struct {
	*musterv1.StoredResource
	key resource.Key
	// label is what commands accept for the object, without its kind.
	label string
	// byName and byLabel order the rows.
	byName, byLabel string
}

// resourceRows returns objects by kind and display name. Routes that share a name are labelled with their services too.
// If stored is a selection, all has the objects that it was selected from.
func resourceRows(stored, all []*musterv1.StoredResource, names display.Namer) []resourceRow {
	rows := make([]resourceRow, len(stored))
	uses, ids := map[resource.Key]int{}, map[resource.Key]bool{}
	for i, sr := range stored {
		rows[i] = resourceRow{StoredResource: sr, key: resource.KeyOf(sr.GetResource()), label: display.Name(sr.GetResource())}
	}
	if all == nil {
		all = stored
	}
	for _, sr := range all {
		key := resource.KeyOf(sr.GetResource())
		uses[resource.Key{Kind: key.Kind, ID: display.Name(sr.GetResource())}]++
		ids[key] = true
	}
	for i := range rows {
		row := &rows[i]
		if named := (resource.Key{Kind: row.key.Kind, ID: row.label}); named != row.key && uses[named] > 1 {
			if longer := names.WithService(row.GetResource()); longer != "" {
				row.label = longer
			} else if ids[named] { // commands would take the name for that other object
				row.label = row.key.ID
			}
		}
		row.byName, row.byLabel = display.SortKey(display.Name(row.GetResource())), display.SortKey(row.label)
	}
	slices.SortFunc(rows, func(a, b resourceRow) int {
		return cmp.Or(cmp.Compare(a.key.Kind, b.key.Kind), cmp.Compare(a.byName, b.byName), cmp.Compare(a.byLabel, b.byLabel), cmp.Compare(a.key.ID, b.key.ID))
	})
	return rows
}

// hasHealth reports whether objects of a kind can have an upstream.
func hasHealth(kind musterv1.Kind) bool {
	return slices.Contains([]musterv1.Kind{
		musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_STREAM_ROUTE, musterv1.Kind_KIND_UPSTREAM,
	}, kind)
}

// resourceTable lists objects. others has the names of those that they refer to. Scripts may rely on the places of
// the first five columns; the rest appear with the kinds that have them.
func resourceTable(t *cmdline.Table, stored, all []*musterv1.StoredResource, now time.Time, others display.Namer) {
	names := display.Stored(stored).
		Or(display.Keys(stored, func(sr *musterv1.StoredResource) *musterv1.ResourceKey { return sr.GetSummary().GetParent() })).
		Or(display.Keys(stored, func(sr *musterv1.StoredResource) *musterv1.ResourceKey { return sr.GetSummary().GetUpstream() })).
		Or(others)
	rows := resourceRows(stored, all, names)
	health := slices.ContainsFunc(rows, func(row resourceRow) bool { return hasHealth(row.key.Kind) })
	expiry := slices.ContainsFunc(rows, func(row resourceRow) bool { return row.key.Kind == musterv1.Kind_KIND_SSL })
	owned := slices.ContainsFunc(rows, func(row resourceRow) bool { return owner.Of(row.GetResource()) != "" })
	add := func(healthCell, expiryCell, ownerCell string, cells ...string) {
		if health {
			cells = append(cells, healthCell)
		}
		if expiry {
			cells = append(cells, expiryCell)
		}
		if owned {
			cells = append(cells, ownerCell)
		}
		t.Row(cells...)
	}
	add(t.Paint(cmdline.Plain, "HEALTH"), "EXPIRES", "OWNER", "RESOURCE", "NAME", "REVISION", "AUTHOR", "SUMMARY")
	for _, row := range rows {
		r, s := row.GetResource(), row.GetSummary()
		add(healthCell(t, s.GetHealth()), expiryCell(r.GetSsl(), s, now), cmdline.OrDash(owner.Of(r)), resource.KindName(row.key.Kind)+"/"+row.label, cmdline.OrDash(display.Given(r)),
			rev(row.GetRevision()), cmdline.OrDash(row.GetAuthor()), resourceSummary(r, s, names))
	}
}

// healthCell is a dash for an object without an upstream, and if the server does not say.
func healthCell(t *cmdline.Table, h musterv1.Health) string {
	switch h {
	case musterv1.Health_HEALTH_HEALTHY:
		return t.Paint(cmdline.Green, "healthy")
	case musterv1.Health_HEALTH_DEGRADED:
		return t.Paint(cmdline.Yellow, "degraded")
	case musterv1.Health_HEALTH_DOWN:
		return t.Paint(cmdline.Red, "down")
	case musterv1.Health_HEALTH_NOT_CHECKED:
		return t.Paint(cmdline.Plain, "not checked")
	case musterv1.Health_HEALTH_UNSPECIFIED:
		return t.Paint(cmdline.Plain, "-")
	default:
		return t.Paint(cmdline.Plain, "unknown")
	}
}

// selfSigned stands for the expiry of a certificate that is served until an ACME issuer's arrives.
const selfSigned = "self-signed"

// expiryCell is a dash for other kinds, and if the server does not say.
func expiryCell(ssl *musterv1.Ssl, s *musterv1.ObjectSummary, now time.Time) string {
	switch {
	case s.GetExpiresAt() != nil:
		return expiryText(s.GetExpiresAt().AsTime(), now)
	case s != nil && ssl.GetAcme() != "":
		return selfSigned
	}
	return "-"
}

func expiryText(at, now time.Time) string {
	if at.Before(now) {
		return at.Format(time.RFC3339) + " (expired)"
	}
	return at.Format(time.RFC3339) + " (in " + cmdline.ShortDuration(at.Sub(now)) + ")"
}

// resourceSummary returns the fields by which users recognise a resource. known may be nil.
func resourceSummary(r *musterv1.Resource, known *musterv1.ObjectSummary, names display.Namer) string {
	refs := func(kind musterv1.Kind, ids ...string) string {
		return few(each(ids, func(id string) string { return names.Name(resource.Key{Kind: kind, ID: id}) }))
	}
	sendsTo := func(u *musterv1.Upstream, id string) string {
		if id != "" {
			return "→ upstream/" + refs(musterv1.Kind_KIND_UPSTREAM, id)
		}
		return upstreamSummary(u)
	}
	var parts []string
	add := func(values ...string) {
		for _, v := range values {
			if v != "" {
				parts = append(parts, v)
			}
		}
	}
	switch {
	case r.GetService() != nil:
		s := r.GetService()
		add(few(s.GetHosts()), s.GetPathPrefix(), sendsTo(s.GetUpstream(), s.GetUpstreamId()), pluginNames(s.GetPlugins()))
	case r.GetRoute() != nil:
		rt := r.GetRoute()
		hosts, uris := few(rt.GetHosts()), few(rt.GetUris())
		if known != nil { // with those of its service
			hosts, uris = fewOf(known.GetHosts(), int(known.GetHostCount())), fewOf(known.GetPaths(), len(rt.GetUris()))
		}
		add(strings.Join(rt.GetMethods(), ","), hosts, uris)
		if rt.GetServiceId() != "" {
			add("→ service/" + refs(musterv1.Kind_KIND_SERVICE, rt.GetServiceId()))
		}
		add(sendsTo(rt.GetUpstream(), rt.GetUpstreamId()), pluginNames(rt.GetPlugins()))
		if rt.GetPluginConfigId() != "" {
			add("plugin_config/" + refs(musterv1.Kind_KIND_PLUGIN_CONFIG, rt.GetPluginConfigId()))
		}
		if len(rt.GetListenerIds()) > 0 {
			add("on " + refs(musterv1.Kind_KIND_LISTENER, rt.GetListenerIds()...))
		}
		if rt.Status != nil && rt.GetStatus() == 0 {
			add("disabled")
		}
	case r.GetStreamRoute() != nil:
		sr := r.GetStreamRoute()
		where := fmt.Sprintf("port %d", sr.GetServerPort())
		if sr.GetListenerId() != "" {
			where = "on " + refs(musterv1.Kind_KIND_LISTENER, sr.GetListenerId())
		}
		add(where, sr.GetSni())
		if sr.GetServiceId() != "" {
			add("→ service/" + refs(musterv1.Kind_KIND_SERVICE, sr.GetServiceId()))
		}
		add(sendsTo(sr.GetUpstream(), sr.GetUpstreamId()))
	case r.GetListener() != nil:
		l := r.GetListener()
		add(cmp.Or(l.GetProtocol(), "http"), net.JoinHostPort(l.GetAddress(), fmt.Sprint(l.GetPort())))
		if len(l.GetSslIds()) > 0 {
			add("ssl/" + refs(musterv1.Kind_KIND_SSL, l.GetSslIds()...))
		}
	case r.GetUpstream() != nil:
		add(upstreamSummary(r.GetUpstream()))
	case r.GetPluginConfig() != nil:
		add(pluginNames(r.GetPluginConfig().GetPlugins()))
	case r.GetCustomPlugin() != nil:
		add(moduleSummary(r.GetCustomPlugin().GetModule()))
	case r.GetConsumerGroup() != nil:
		add(pluginNames(r.GetConsumerGroup().GetPlugins()))
	case r.GetConsumer() != nil:
		add(r.GetConsumer().GetDesc(), pluginNames(r.GetConsumer().GetPlugins()))
		if id := r.GetConsumer().GetGroupId(); id != "" {
			add("consumer_group/" + refs(musterv1.Kind_KIND_CONSUMER_GROUP, id))
		}
	case r.GetCredential() != nil:
		add(pluginNames(r.GetCredential().GetPlugins()))
	case r.GetSsl() != nil:
		add(r.GetSsl().GetType(), few(r.GetSsl().GetSnis()))
		if issuer := r.GetSsl().GetAcme(); issuer != "" {
			add("acme/" + issuer)
		}
		if r.GetSsl().GetClient() != nil {
			add("client certificates")
		}
	case r.GetGlobalRule() != nil:
		add(pluginNames(r.GetGlobalRule().GetPlugins()))
	case r.GetXdsResource() != nil:
		add(strings.TrimPrefix(r.GetXdsResource().GetResource().GetTypeUrl(), "type.googleapis.com/"))
	case r.GetSettings() != nil:
		if proxies := r.GetSettings().GetTrustedProxies(); proxies != nil {
			add("behind " + few(proxies.GetAddresses()))
		}
		if r.GetSettings().GetProxyProtocol() {
			add("PROXY protocol")
		}
		if !resource.KeepsSlashes(r.GetSettings()) {
			add("normalizes slashes")
		}
		if log := r.GetSettings().GetAccessLog(); log != nil && log.Enabled != nil && !log.GetEnabled() {
			add("no access log")
		} else if log.GetOtlpEndpoint() != "" {
			add("access log to " + log.GetOtlpEndpoint())
		}
	}
	return strings.Join(parts, " ")
}

// moduleSummary says when a custom plugin runs, and what it requires.
func moduleSummary(m *musterv1.LuaModule) string {
	text := "library"
	if len(m.GetPhases()) > 0 {
		text = fmt.Sprintf("%s at priority %d", strings.Join(m.GetPhases(), ","), m.GetPriority())
	}
	return text + mark(len(m.GetRequires()) > 0, ", requires "+few(m.GetRequires()))
}

func few(values []string) string { return fewOf(values, len(values)) }

// fewOf joins the first of some values, and counts the rest of the total.
func fewOf(values []string, total int) string {
	const most = 3
	if len(values) > most {
		return strings.Join(values[:most], ",") + fmt.Sprintf(",+%d", max(total, len(values))-most)
	}
	return strings.Join(values, ",")
}

func upstreamSummary(u *musterv1.Upstream) string {
	if u == nil {
		return ""
	}
	if u.GetDiscoveryType() != "" {
		return "→ " + discovery.QueryOf(u).String()
	}
	nodes := make([]string, len(u.GetNodes()))
	for i, n := range u.GetNodes() {
		nodes[i] = n.GetHost()
		if n.GetPort() != 0 {
			nodes[i] = fmt.Sprintf("%s:%d", n.GetHost(), n.GetPort())
		}
	}
	if len(nodes) == 0 {
		return "→ no nodes"
	}
	return "→ " + few(nodes)
}

// pluginNames lists the plugins of a resource.
func pluginNames(plugins map[string]*structpb.Struct) string {
	if len(plugins) == 0 {
		return ""
	}
	return "[" + strings.Join(slices.Sorted(maps.Keys(plugins)), ",") + "]"
}
