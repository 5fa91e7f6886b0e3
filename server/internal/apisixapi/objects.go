package apisixapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// address is the place of an object in the API.
type address struct {
	collection
	parent string // the service of a named upstream, the consumer of a credential
	id     string
}

func (c *call) address(k collection) address {
	return address{k, c.r.PathValue("parent"), c.r.PathValue("id")}
}

// key returns the stored resource that is the object, or contains it.
func (a address) key() resource.Key {
	switch {
	case a.named:
		return resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: a.parent}
	case a.kind == musterv1.Kind_KIND_CREDENTIAL:
		return resource.CredentialKey(a.parent, a.id)
	}
	return resource.Key{Kind: a.kind, ID: a.id}
}

// parentKey returns the resource that the collection belongs to.
func (a address) parentKey() resource.Key {
	if a.named {
		return a.key()
	}
	return resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: a.parent}
}

// in returns the object, given the resource under its key. Either may be nil.
func (a address) in(holder *musterv1.Resource) *musterv1.Resource {
	if !a.named {
		return holder
	}
	upstreams := holder.GetService().GetUpstreams()
	if i := slices.IndexFunc(upstreams, func(u *musterv1.Upstream) bool { return upstreamID(u) == a.id }); i >= 0 {
		return upstreamResource(upstreams[i])
	}
	return nil
}

// form returns the form of the object, given the resource under its key. A named upstream has none.
func (a address) form(holder *musterv1.StoredResource) string {
	if a.named {
		return ""
	}
	return holder.GetForm()
}

func (c *call) notFound(kind musterv1.Kind, id string) error {
	return &failure{status: http.StatusNotFound, noKey: true, message: fmt.Sprintf("%s %.300q not found in group %q", resource.KindName(kind), id, c.group)}
}

// messageOf returns the message of a resource's kind.
func messageOf(r *musterv1.Resource) protoreflect.Message {
	m := r.ProtoReflect()
	return m.Get(m.WhichOneof(m.Descriptor().Oneofs().Get(0))).Message()
}

func fieldOf(m protoreflect.Message, name string) protoreflect.FieldDescriptor {
	return m.Descriptor().Fields().ByName(protoreflect.Name(name))
}

// text returns a string field; it is empty for kinds without the field.
func text(r *musterv1.Resource, name string) string {
	if m := messageOf(r); fieldOf(m, name) != nil {
		return m.Get(fieldOf(m, name)).String()
	}
	return ""
}

func idField(kind musterv1.Kind) string {
	if kind == musterv1.Kind_KIND_CONSUMER {
		return "username"
	}
	return "id"
}

func idOf(r *musterv1.Resource) string { return text(r, idField(resource.KeyOf(r).Kind)) }

// identify gives a decoded object the id and parent of its address, unless it has others.
func identify(r *musterv1.Resource, at address) error {
	set := func(name, value string) error {
		if sent := text(r, name); sent != "" && sent != value {
			return invalid("Error at %q: %.300q differs from %.300q in the URL", "/"+name, sent, value)
		}
		messageOf(r).Set(fieldOf(messageOf(r), name), protoreflect.ValueOfString(value))
		return nil
	}
	if at.kind == musterv1.Kind_KIND_CREDENTIAL {
		if err := set("consumer", at.parent); err != nil {
			return err
		}
	}
	return set(idField(at.kind), at.id)
}

// decodeObject reads an object strictly. It fills in the one field that APISIX does not require and muster
// does: the scheme of a stream route's upstream.
func decodeObject(kind musterv1.Kind, data []byte) (*musterv1.Resource, resource.Problems) {
	r, _, problems := resource.DecodeObject(kind, data)
	if u := r.GetStreamRoute().GetUpstream(); u != nil && u.GetScheme() == "" {
		u.Scheme = "tcp"
	}
	return r, problems
}

// decode is decodeObject with the problems as the response's error.
func (c *call) decode(kind musterv1.Kind, data []byte) (*musterv1.Resource, error) {
	r, problems := decodeObject(kind, data)
	if len(problems) == 0 {
		return r, nil
	}
	status := http.StatusBadRequest
	if r == nil && problems[0].Code == resource.CodeTooLarge {
		status = http.StatusRequestEntityTooLarge
	}
	return nil, fail(status, "%s", c.summary(problemsOf(0, problems)))
}

// parse reads valid JSON without rounding its numbers.
func parse(data []byte) any {
	var value any
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.UseNumber()
	_ = dec.Decode(&value) // the callers have validated it
	return value
}

// encode returns an object's fields in the request's dialect, and below the base URL of a group in the object's form.
func (c *call) encode(r *musterv1.Resource, form string) (object, error) {
	var raw map[string]json.RawMessage
	data, err := resource.EncodeObject(r)
	if err == nil {
		err = json.Unmarshal(data, &raw)
	}
	if err != nil {
		return nil, fmt.Errorf("encoding %s: %w", resource.KeyOf(r), err)
	}
	fields := object{}
	for name, value := range raw {
		fields[name] = value
		if c.exact { // a raw value keeps the order of its fields
			fields[name] = parse(value)
		}
	}
	switch {
	case r.GetRoute() != nil && !c.api7:
		fields["uris"] = fields["paths"]
		delete(fields, "paths")
	case r.GetPluginMetadata() != nil && c.api7:
		delete(fields, "id")
	case r.GetService() != nil && r.GetService().GetType() == "" && c.exact:
		delete(fields, "type")
	case r.GetCredential() != nil && c.exact: // the URL has it
		delete(fields, "consumer")
	}
	if c.exact {
		applyForm(resource.KeyOf(r).Kind, fields, form)
	}
	return fields, nil
}

// show is encode for a response.
func (c *call) show(r *musterv1.Resource, form string) (object, error) {
	if c.tool == adc {
		r = proto.CloneOf(r)
		hideOwnFields(r)
	}
	fields, err := c.encode(r, form)
	if err != nil {
		return nil, err
	}
	// adc crashes on these kinds without a name. To a7 the name would be a difference from its file.
	if c.api7 && c.tool != a7 && fields["name"] == nil && (r.GetRoute() != nil || r.GetStreamRoute() != nil || r.GetCredential() != nil || r.GetService() != nil) {
		fields["name"] = fields["id"]
	}
	if c.exact {
		maskPrivateKeys(fields, "")
		if r.GetSsl() != nil {
			delete(fields, "key")
			delete(fields, "keys")
		}
	}
	return fields, nil
}

// maskPrivateKeys returns the JSON value at a path with *** for each private key in it, and modifies its lists and objects.
// resource.Redact masks these strings too, so writing *** back keeps them.
func maskPrivateKeys(value any, path string) any {
	switch value := value.(type) {
	case object:
		for name, inner := range value {
			value[name] = maskPrivateKeys(inner, path+"."+name)
		}
	case []any:
		for i, inner := range value {
			value[i] = maskPrivateKeys(inner, path)
		}
	case string:
		named := strings.HasPrefix(path, ".plugins.") && strings.HasSuffix(path, "private_key") && !strings.Contains(path, ".labels.")
		if (named && !resource.IsSecretRef(value)) || strings.Contains(value, "PRIVATE KEY-----") {
			return "***"
		}
	}
	return value
}

// envelope wraps one object. a7 unwraps API7's envelope only if it has at most two fields.
func (c *call) envelope(at address, r *musterv1.Resource, stored *musterv1.StoredResource) (object, error) {
	value, err := c.show(r, at.form(stored))
	if c.api7 {
		return object{"value": value}, err
	}
	return object{"key": at.storeKey(), "value": value, "createdIndex": stored.GetCreatedRevision(), "modifiedIndex": stored.GetRevision()}, err
}

// storeKey is the key that APISIX would have in etcd.
func (a address) storeKey() string {
	parts := []string{"/apisix", resource.KindPlural(a.kind), a.id}
	if a.parent != "" {
		parts = slices.Insert(parts, 1, resource.KindPlural(a.parentKey().Kind), a.parent)
	}
	return strings.Join(parts, "/")
}

// etag has the epoch because a restore can give a revision number to other content.
func etag(epoch, revision uint64) string { return fmt.Sprintf(`"%d.%d"`, epoch, revision) }
