package resource

import (
	"cmp"
	"crypto/sha1"
	"encoding/hex"
	"fmt"
	"strings"
	"sync"

	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// File is a decoded declarative file.
type File struct {
	// Resources are in canonical form, in the order of the file, parents first.
	Resources []*musterv1.Resource
	// Nested has the routes, stream routes and credentials that stand inside their parents.
	Nested []Key
	// Listing reports whether the text is what `muster get` prints, which nests nothing.
	Listing bool
	// Blank reports whether the text has no section at all, not even an empty one.
	Blank     bool
	Positions Positions
}

// DecodeFile is Decoder.File of the zero Decoder.
func DecodeFile(name string, data []byte) (*File, Problems) { return Decoder{}.File(name, data) }

// File reads a declarative file, YAML or JSON, at most 64 MiB; name is used in
// problems only. The shape is that of API7's adc:
//
//	services: [{name, upstream, routes: [...], stream_routes: [...], ...}]
//	upstreams: [{id, nodes, ...}]
//	custom_plugins: [{name, source or file, env}]
//	plugin_configs: [{id, plugins}]
//	consumer_groups: [{id, plugins}]
//	listeners: [{id, port, ...}]
//	ssls: [{snis, certificates: [{certificate, key}], ...}]
//	consumers: [{username, credentials: [{name, type, config}], ...}]
//	global_rules: {<plugin>: {...}}
//	plugin_metadata: {<plugin>: {...}}
//
// and beside it muster's own: `xds_resources`, `global_rules` as a list for
// rules with an id of their own, and `routes`, `stream_routes` and
// `credentials` at the top for those that nest nowhere. Where no id is given,
// it is made of names as adc makes it; see GeneratedID.
//
// A route without id and name is named by the requests that it takes.
//
// Sections whose names begin with `x-` hold what YAML's anchors repeat elsewhere, and
// `plugins` lists what APISIX loads: nothing else is read of them.
//
// What `muster get` prints as YAML or JSON is read, too.
//
// The file is nil when the text cannot be read at all; otherwise it holds what
// could be read, beside the problems, whose paths are relative to the file.
func (d Decoder) File(name string, data []byte) (*File, Problems) {
	src, problems := d.parseFile(name, data)
	if len(problems) > 0 {
		return nil, problems
	}
	// Most files have no problem: where their fields stand is found out only when
	// somebody asks, with a second reading. It would take a third of the memory.
	w := d.fileDecoder(src, false)
	if w.top(src.root); len(w.problems) == 0 {
		w.file.Positions.later = sync.OnceValue(func() Positions {
			src, _ := d.parseFile(name, data)
			w := d.fileDecoder(src, true)
			w.top(src.root)
			return w.file.Positions
		})
		return w.file, nil
	}
	w = d.fileDecoder(src, true)
	w.top(src.root)
	problems = w.finish()
	if d.All {
		w.file.Positions.attribute(problems)
	}
	return w.file, problems
}

func (d Decoder) parseFile(name string, data []byte) (*source, Problems) {
	limit := maxFileSize
	if d.Small {
		limit = maxObjectSize
	}
	src, failure := parseSource(name, data, limit)
	if failure != nil {
		return src, src.failed(failure)
	}
	return src, src.replaceVariables(d.variables())
}

func (d Decoder) fileDecoder(src *source, placing bool) *fileDecoder {
	w := &fileDecoder{decoder: d.decoder(src), file: &File{}, seen: map[Key]*cursor{}, placing: placing, readSource: d.ReadSource}
	w.decoder.file = true
	return w
}

// GeneratedID is the id of an object that a file gives none: the hexadecimal
// SHA-1 of its name, for nested objects behind that of the parent and a dot. For
// an ssl the name is its SNIs, joined by commas.
func GeneratedID(names ...string) string {
	sum := sha1.Sum([]byte(strings.Join(names, ".")))
	return hex.EncodeToString(sum[:])
}

// sslID is the generated id of an ssl.
func sslID(ssl *musterv1.Ssl) string { return GeneratedID(strings.Join(ssl.GetSnis(), ",")) }

// fileDecoder reads the objects of a file.
type fileDecoder struct {
	*decoder
	file *File
	// seen holds where each object read stands.
	seen map[Key]*cursor
	// placing says that the places of fields are noted.
	placing    bool
	readSource func(path string) (name string, data []byte, err error)
}

// place returns a new place, nil when places are not noted.
func (d *fileDecoder) place(at point) *place {
	if !d.placing {
		return nil
	}
	return &place{at: at}
}

// refusedKinds are API7's kinds that a file may not hold.
var refusedKinds = map[string]refusal{
	"plugins":           {"plugins are configured on services, routes, consumers and in global rules", "put plugins that apply to every request in `global_rules`", ""},
	"service_templates": {"service templates are not supported", "use `services`", ""},
}

// unusedSections are those of API7's and APISIX's files that say nothing about a group.
var unusedSections = func() map[string]string {
	const process = "it configures the APISIX process; `muster config` shows the server's settings"
	const managers = "secret managers are configured in the server settings, and references to them are kept unchanged"
	m := map[string]string{
		"protos": "they are for the plugin grpc-transcode, which muster does not support", "secrets": managers, "secret_providers": managers,
		"name": "the group name is not set in files", "version": "a group has revisions",
	}
	for _, name := range []string{
		"apisix", "nginx_config", "deployment", "etcd", "discovery", "graphql", "ext-plugin", "wasm", "xrpc", "plugin_attr", "stream_plugins",
	} {
		m[name] = process
	}
	return m
}()

func (d *fileDecoder) top(n *node) {
	if d.file.Blank = n.kind == nullNode || (n.kind == mapNode || n.kind == listNode) && len(n.fields)+len(n.items) == 0; d.file.Blank {
		return
	}
	if d.file.Listing = d.stored(n); d.file.Listing {
		return
	}
	var c *cursor
	if n.kind != mapNode {
		d.mismatch(c, n, "an object", false)
		return
	}
	if format := foreignFormat(n); format != "" {
		d.report(c, n.at, CodeUnsupported, "this is "+format, "`muster convert FILE` converts it to muster's format")
		return
	}
	sections := map[string]func(n *node, c *cursor){
		"upstreams": d.each(func(n *node, c *cursor) {
			upstream := &musterv1.Upstream{}
			d.message(upstream.ProtoReflect(), n, c, nil)
			upstream.Id = d.id(upstream.GetId(), n, c, upstream.GetName())
			d.keep(&musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: upstream}}, n, c)
		}),
		"plugin_configs": d.each(func(n *node, c *cursor) {
			config := &musterv1.PluginConfig{}
			d.message(config.ProtoReflect(), n, c, nil)
			config.Id = d.id(config.GetId(), n, c, config.GetName())
			d.keep(&musterv1.Resource{Kind: &musterv1.Resource_PluginConfig{PluginConfig: config}}, n, c)
		}),
		"consumer_groups": d.each(func(n *node, c *cursor) {
			group := &musterv1.ConsumerGroup{}
			d.message(group.ProtoReflect(), n, c, nil)
			group.Id = d.id(group.GetId(), n, c, group.GetName())
			d.keep(&musterv1.Resource{Kind: &musterv1.Resource_ConsumerGroup{ConsumerGroup: group}}, n, c)
		}),
		"listeners": d.each(func(n *node, c *cursor) {
			listener := &musterv1.Listener{}
			d.message(listener.ProtoReflect(), n, c, nil)
			listener.Id = d.id(listener.GetId(), n, c, listener.GetName())
			d.keep(&musterv1.Resource{Kind: &musterv1.Resource_Listener{Listener: listener}}, n, c)
		}),
		"custom_plugins": d.each(d.customPlugin),
		"services":       d.each(d.service),
		"routes": d.each(func(n *node, c *cursor) {
			d.route(n, c, nil)
		}),
		"stream_routes": d.each(func(n *node, c *cursor) {
			d.streamRoute(n, c, nil)
		}),
		"ssls":      d.each(d.ssl),
		"consumers": d.each(d.consumer),
		"credentials": d.each(func(n *node, c *cursor) {
			d.credential(n, c, nil)
		}),
		"global_rules":    d.globalRules,
		"plugin_metadata": d.pluginMetadata,
		"xds_resources":   d.each(d.xdsResource),
		"settings":        d.settings,
	}
	seen := map[string]bool{}
	for i := range n.fields {
		f := &n.fields[i]
		if strings.HasPrefix(f.key, "x-") || f.key == "plugins" && f.value.kind == listNode {
			continue
		}
		at := &cursor{seg: shownSegment(f.key)}
		section := sections[f.key]
		if why := unusedSections[f.key]; why != "" {
			d.warn(at, f.at, "has no effect: "+why, "")
			continue
		}
		if refused, known := refusedKinds[f.key]; known && section == nil {
			d.report(at, f.at, CodeUnsupported, refused.reason, refused.hint)
			continue
		}
		if section == nil && d.full() {
			continue
		}
		if section == nil {
			names := make([]string, 0, len(sections))
			for name := range sections {
				names = append(names, name)
			}
			d.report(at, f.at, CodeUnknown, "unknown section", suggestion(f.key, names))
			continue
		}
		if seen[f.key] {
			d.report(at, f.at, CodeDuplicate, "duplicate section", "merge the two")
			continue
		}
		seen[f.key] = true
		if f.value.kind != nullNode {
			section(f.value, at)
		}
	}
}

// foreignFormat names the format of a file that other gateways read, "" for muster's.
func foreignFormat(n *node) string {
	kind, version, kong := n.get("kind"), n.get("apiVersion"), n.get("_format_version")
	openapi := cmp.Or(n.get("openapi"), n.get("swagger"))
	switch {
	case kind != nil && version != nil && kind.kind == stringNode && isName(kind.text):
		kind.public, version.public = true, true
		return "a Kubernetes object of kind " + kind.text
	case kong != nil:
		kong.public = true
		return "a Kong configuration"
	case openapi != nil && n.get("paths") != nil:
		openapi.public = true
		return "an OpenAPI document"
	}
	return ""
}

// each reads a list of objects. Every object gets a place of its own.
func (d *fileDecoder) each(read func(n *node, c *cursor)) func(n *node, c *cursor) {
	return func(n *node, c *cursor) {
		if n.kind != listNode {
			d.mismatch(c, n, "a list", false)
			return
		}
		for i, item := range n.items {
			at := &cursor{parent: c, seg: indexSegment(i), place: d.place(item.at)}
			if item.kind != mapNode {
				d.mismatch(at, item, "an object", false)
				continue
			}
			read(item, at)
		}
	}
}

// later returns an extra that keeps a nested section for when its parent is known.
func later(into **node, at **cursor) func(n *node, c *cursor) {
	return func(n *node, c *cursor) { *into, *at = n, c }
}

// keep adds an object to the file. One that got no id is dropped: that was reported.
func (d *fileDecoder) keep(r *musterv1.Resource, n *node, c *cursor) {
	Normalize(r)
	key := KeyOf(r)
	if key.ID == "" || strings.HasPrefix(key.ID, "/") || strings.HasSuffix(key.ID, "/") {
		return
	}
	if before, taken := d.seen[key]; taken {
		d.report(c, n.at, CodeDuplicate, fmt.Sprintf("the file already contains the same object, at %s: %s", before, key),
			"rename one of them, or give it an explicit id")
		return
	}
	if written := owner.Of(r); d.owner != "" && written != "" && written != d.owner {
		d.report(c, n.at, CodeConflict, fmt.Sprintf("%s has the label %s=%s, but the files are read for owner %s", key, owner.Label, written, d.owner), "remove the label")
	} else if d.owner != "" {
		owner.SetLabel(r, owner.Label, d.owner)
	}
	d.seen[key] = c
	d.file.Resources = append(d.file.Resources, r)
	if d.placing {
		d.file.Positions.register(r, &object{src: d.src, place: c.place, within: c.String()})
	}
}

// id returns the id to use: the given one, or that generated from names, of
// which the last is the object's own.
func (d *fileDecoder) id(given string, n *node, c *cursor, names ...string) string {
	if given != "" {
		return given
	}
	if names[len(names)-1] == "" {
		if c.place.silent("name") && c.place.silent("id") {
			d.report(&cursor{parent: c, seg: "name"}, n.at, CodeRequired, "the object has neither name nor id", "give it a name; its id is derived from the name")
		}
		// The file is refused; with any id the rest of the object is checked as well.
		return GeneratedID(c.String())
	}
	return GeneratedID(names...)
}
