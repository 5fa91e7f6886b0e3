package resource

import (
	"cmp"
	"net"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// form is how a text writes a field.
type form uint8

const (
	// plainForm is the form of the message itself.
	plainForm form = iota
	// singleForm is one value where the message has a list: `uri` for `uris`.
	singleForm
	// nodesForm is a list of nodes, or an object of `host:port` to weight.
	nodesForm
	// linesForm is a list of texts where the message has one: `ca_certs` for `ca`.
	linesForm
)

// alias is another name of a field.
type alias struct {
	field protoreflect.Name
	form  form
	// fileOnly names are read in declarative files only.
	fileOnly bool
}

// refusal says why a field of API7's is not read. The text idle asks for nothing: a default
// that is written out, or "".
type refusal struct{ reason, hint, idle string }

// dialect is what texts may write beside a message's own field names.
type dialect struct {
	aliases     map[string]alias
	unsupported map[string]refusal
}

var (
	description = alias{field: "desc", fileOnly: true}
	noScript    = refusal{"scripts are not supported", "use plugins, or a custom plugin", ""}
	noVersion   = refusal{"published versions of a service are not supported: the group as a whole has revisions", "remove the field; see `muster history` and `muster rollback`", ""}
)

// dialects are the texts' own ways, by message.
var dialects = map[protoreflect.FullName]dialect{
	"muster.v1.Service": {
		aliases: map[string]alias{"description": description, "service_id": {field: "id"}},
		unsupported: map[string]refusal{
			"script": noScript, "script_id": noScript,
			"version": noVersion, "service_version_id": noVersion,
		},
	},
	"muster.v1.Route": {
		aliases: map[string]alias{
			"description": description, "route_id": {field: "id"},
			"uri": {field: "uris", form: singleForm}, "paths": {field: "uris"},
			"host": {field: "hosts", form: singleForm}, "remote_addr": {field: "remote_addrs", form: singleForm},
		},
		unsupported: map[string]refusal{
			"script": noScript, "script_id": noScript,
			"filter_func":      {"filter_func is not supported: code runs only after a route has matched", "use `vars`", ""},
			"service_protocol": {"service_protocol is not supported", "use an upstream whose scheme is grpc", "http"},
		},
	},
	"muster.v1.StreamRoute": {
		aliases: map[string]alias{"description": description, "stream_route_id": {field: "id"}},
		unsupported: map[string]refusal{
			"protocol": {"stream sub-protocols (xRPC) are not supported", "remove the field to proxy the bytes unchanged", ""},
		},
	},
	"muster.v1.Upstream": { // adc sends a service's upstream as its file has it
		aliases: map[string]alias{"description": {field: "desc"}},
	},
	"muster.v1.UpstreamTls": {
		aliases: map[string]alias{"ca_certs": {field: "ca", form: linesForm}},
	},
	"muster.v1.ActiveCheck": {
		aliases: map[string]alias{"http_request_headers": {field: "req_headers"}},
		unsupported: map[string]refusal{
			"http_method":   {"health checks always use GET", "remove the field", "GET"},
			"http_req_body": {"health checks send no body", "remove the field", ""},
		},
	},
	"muster.v1.Listener": {
		aliases: map[string]alias{"description": description},
	},
	"muster.v1.ConsumerGroup": {
		aliases: map[string]alias{"description": description},
	},
	"muster.v1.PluginConfig": {
		aliases: map[string]alias{"description": description},
	},
	"muster.v1.CustomPlugin": {
		aliases: map[string]alias{"description": description, "name": {field: "id"}},
	},
	"muster.v1.Consumer": {
		aliases: map[string]alias{"description": description},
	},
	"muster.v1.Credential": {
		aliases: map[string]alias{"description": description},
	},
	"muster.v1.Ssl": {
		aliases: map[string]alias{"description": description, "sni": {field: "snis", form: singleForm}},
		unsupported: map[string]refusal{
			"validity_start": {"the validity period is read from the certificate", "remove the field", ""},
			"validity_end":   {"the validity period is read from the certificate", "remove the field", ""},
		},
	},
}

// open are the messages whose unknown fields APISIX ignores.
var open = map[protoreflect.FullName]bool{
	"muster.v1.Checks":             true,
	"muster.v1.ActiveCheck":        true,
	"muster.v1.PassiveCheck":       true,
	"muster.v1.HealthyThreshold":   true,
	"muster.v1.UnhealthyThreshold": true,
	"muster.v1.KeepalivePool":      true,
	"muster.v1.Node":               true,
	"muster.v1.Timeout":            true,
}

// refuseZero are the fields for which a written 0 would be taken for absence.
var refuseZero = map[protoreflect.FullName]bool{
	"muster.v1.Node.port":               true,
	"muster.v1.ActiveCheck.port":        true,
	"muster.v1.StreamRoute.server_port": true,
	"muster.v1.Listener.port":           true,
	"muster.v1.Timeout.connect":         true,
	"muster.v1.Timeout.send":            true,
	"muster.v1.Timeout.read":            true,
	"muster.v1.Timeout.total":           true,
}

// ownForm is the form of a field under the message's own name.
func ownForm(fd protoreflect.FieldDescriptor) form {
	if fd.FullName() == "muster.v1.Upstream.nodes" {
		return nodesForm
	}
	return plainForm
}

// lines reads a list of texts into a field of one text.
func (d *decoder) lines(m protoreflect.Message, fd protoreflect.FieldDescriptor, n *node, c *cursor) {
	if n.kind != listNode {
		d.mismatch(c, n, "a list", false)
		return
	}
	var text strings.Builder
	for i, item := range n.items {
		if value, ok := d.scalar(fd, item, c.index(i, item.at), false); ok {
			text.WriteString(strings.TrimSuffix(value.String(), "\n") + "\n")
		}
	}
	m.Set(fd, protoreflect.ValueOfString(text.String()))
}

// nodeMap reads API7's older notation of nodes, an object of `host:port` to
// weight. The order of an object's fields means nothing, so they are sorted.
func (d *decoder) nodeMap(list protoreflect.List, n *node, c *cursor) {
	type weighted struct {
		node *musterv1.Node
		from *field
	}
	var nodes []weighted
	seen := map[string]bool{}
	weights := (&musterv1.Node{}).ProtoReflect().Descriptor().Fields().ByName("weight")
	for i := range n.fields {
		f := &n.fields[i]
		at := &cursor{parent: c, seg: shownSegment(f.key), place: &place{}}
		if seen[f.key] {
			d.report(at, f.at, CodeDuplicate, "duplicate node", "remove one")
			continue
		}
		seen[f.key] = true
		made := &musterv1.Node{Host: f.key}
		host, port, err := net.SplitHostPort(f.key)
		switch {
		case err == nil:
			number, err := strconv.ParseUint(port, 10, 16)
			if err != nil || number == 0 {
				d.report(at, f.at, CodeInvalid, "a node's port must be 1 to 65535", unreplaced(f.key))
				continue
			}
			made.Host, made.Port = host, int32(number)
		case strings.HasPrefix(f.key, "[") && strings.HasSuffix(f.key, "]"):
			made.Host = strings.Trim(f.key, "[]")
		}
		value, ok := d.scalar(weights, f.value, at, false)
		if !ok {
			continue
		}
		weight := int32(value.Int())
		made.Weight = &weight
		nodes = append(nodes, weighted{made, f})
	}
	slices.SortFunc(nodes, func(a, b weighted) int {
		if order := strings.Compare(a.node.Host, b.node.Host); order != 0 {
			return order
		}
		return cmp.Compare(a.node.Port, b.node.Port)
	})
	for i, w := range nodes {
		at := c.index(i, w.from.at)
		at.place.grow("weight", w.from.value.at)
		list.Append(protoreflect.ValueOfMessage(w.node.ProtoReflect()))
	}
}
