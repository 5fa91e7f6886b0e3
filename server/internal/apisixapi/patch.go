package apisixapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"

	jsonpatch "github.com/evanphx/json-patch/v5"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// maxOperations and maxCopied bound the work of a JSON Patch, and how many bytes its copies can add.
	maxOperations = 1000
	maxCopied     = 1 << 20
	// maxPathDepth bounds the field path in a URL.
	maxPathDepth = 32
)

func (c *call) patch(ctx context.Context, k collection) (reply, error) {
	at := c.address(k)
	return c.store(ctx, at, func(tx *transaction, old *musterv1.Resource) (*musterv1.Resource, error) {
		if old == nil {
			return nil, c.notFound(at.kind, at.id)
		}
		form := at.form(tx.stored)
		fields, err := c.encode(old, form)
		if err != nil {
			return nil, err
		}
		data, patch, err := tx.patched(ctx, fields, c.r.PathValue("path"), c.body)
		if err != nil {
			return nil, err
		}
		r, err := c.decode(at.kind, data)
		if err != nil {
			return nil, err
		}
		if err := identify(r, at); err != nil {
			return nil, err
		}
		written, _ := parse(data).(object)
		if !c.exact {
			tx.form = scalarForm(at.kind, func(f field) bool {
				_, named := patch[f.name()]
				return written[f.shortName()] != nil || (!named && wasScalar(form, f.name()) && messageOf(r).Get(f.FieldDescriptor).Equal(messageOf(old).Get(f.FieldDescriptor)))
			})
			return r, nil
		}
		tx.form = c.formOf(at, written)
		if c.r.PathValue("path") != "" { // it replaces a field as a PUT does
			tx.kept = slices.DeleteFunc(c.keep(r, old, patch), func(path string) bool { return path == "type" })
		}
		if _, named := patch["type"]; r.GetService() != nil && !named && fields["type"] == nil && written["type"] == nil && written["upstream"] == nil {
			r.GetService().Type = old.GetService().GetType() // its form hides it
		}
		return r, c.inferType(ctx, r.GetService(), written, nil)
	})
}

// patched applies a PATCH to an object's fields. With a path, the body replaces that field. Otherwise an
// array is a JSON Patch (RFC 6902), as in API7, and an object a merge patch (RFC 7386), as in APISIX.
// It also returns the request as a merge patch, or nil for a JSON Patch.
func (tx *transaction) patched(ctx context.Context, fields object, path string, body []byte) ([]byte, object, error) {
	data, err := json.Marshal(fields)
	if err != nil {
		return nil, nil, err
	}
	doc, _ := parse(data).(object)
	patch := parse(body)
	if path != "" {
		names := strings.Split(path, "/")
		if len(names) > maxPathDepth {
			return nil, nil, invalid("the field path has more than %d segments", maxPathDepth)
		}
		delete(descend(doc, names[:len(names)-1]), names[len(names)-1])
		for _, name := range slices.Backward(names) {
			patch = object{name: patch}
		}
	}
	switch patch := patch.(type) {
	case []any:
		data, err = applyOperations(data, body)
		return data, nil, err
	case object:
		tx.replaceAliases(doc, patch)
		mergeNodes(doc, patch)
		mergeNodes(descend(doc, []string{"upstream"}), descend(patch, []string{"upstream"}))
		data, err = json.Marshal(merged(doc, patch))
		return data, patch, err
	}
	return nil, nil, invalid("a patch is an object with the fields to change, or a list of JSON Patch operations")
}

func applyOperations(doc, body []byte) ([]byte, error) {
	operations, err := jsonpatch.DecodePatch(body)
	if err != nil { // the library's message would quote the operation, with any secret in it
		return nil, invalid("the JSON Patch is not valid: each operation needs a known op, a path, and its value or from")
	}
	if len(operations) > maxOperations {
		return nil, invalid("the JSON Patch has more than %d operations", maxOperations)
	}
	out, err := operations.ApplyWithOptions(doc, &jsonpatch.ApplyOptions{AccumulatedCopySizeLimit: maxCopied})
	if errors.Is(err, jsonpatch.ErrTestFailed) {
		return nil, fail(http.StatusConflict, "the JSON Patch was not applied: %.300v", err)
	} else if err != nil {
		return nil, invalid("the JSON Patch was not applied: %.300v", err)
	}
	return out, nil
}

// descend returns the object at a path, or nil.
func descend(doc object, names []string) object {
	for _, name := range names {
		doc, _ = doc[name].(object)
	}
	return doc
}

// merged is the algorithm of RFC 7386. It modifies target.
func merged(target, patch any) any {
	changes, isObject := patch.(object)
	if !isObject {
		return patch
	}
	out, isObject := target.(object)
	if !isObject {
		out = object{}
	}
	for name, value := range changes {
		out[name] = merged(out[name], value)
		if value == nil {
			delete(out, name)
		}
	}
	return out
}

// replaceAliases removes the fields that the patch sets under another name. As in APISIX, null removes only the field that
// it names, or that was written under its name: a script that clears remote_addr must not open a route with remote_addrs.
func (tx *transaction) replaceAliases(doc, patch object) {
	for _, names := range [][]string{{"uri", "uris", "paths"}, {"host", "hosts"}, {"remote_addr", "remote_addrs"}, {"sni", "snis"}} {
		replaced := slices.ContainsFunc(names, func(name string) bool { return patch[name] != nil })
		named := slices.IndexFunc(names, func(name string) bool { _, has := patch[name]; return has })
		for _, name := range names {
			scalar := named >= 0 && !tx.exact && wasScalar(tx.stored.GetForm(), name)
			if _, removed := patch[name]; replaced || scalar {
				delete(doc, name)
			} else if named >= 0 && !removed && doc[name] != nil {
				tx.warnings = append(tx.warnings, &musterv1.Warning{
					Message: fmt.Sprintf("null for %s changes nothing, because the object has %s", names[named], name), Hint: "to remove " + name + ", set it to null",
				})
			}
		}
	}
}

// mergeNodes turns a patch of nodes in the form `host:port: weight` into the list that results. Nodes are
// stored as a list, which a merge patch would replace.
func mergeNodes(upstream, patch object) {
	weights, isMap := patch["nodes"].(object)
	nodes, isList := upstream["nodes"].([]any)
	if !isMap || !isList {
		return
	}
	out, known := []any{}, map[string]bool{}
	for _, n := range nodes {
		node, _ := n.(object)
		name := nodeName(node)
		weight, changed := weights[name]
		known[name] = true
		if changed {
			node["weight"] = weight
		}
		if !changed || weight != nil {
			out = append(out, node)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(weights)) {
		if known[name] || weights[name] == nil {
			continue
		}
		node := object{"host": strings.Trim(name, "[]"), "weight": weights[name]}
		if host, port, err := net.SplitHostPort(name); err == nil {
			node["host"], node["port"] = host, port // the decoder rejects a port that is no number
			if number, err := strconv.Atoi(port); err == nil {
				node["port"] = number
			}
		}
		out = append(out, node)
	}
	patch["nodes"] = out
}

// nodeName returns a node's key in the map form.
func nodeName(node object) string {
	host, _ := node["host"].(string)
	port, _ := node["port"].(json.Number)
	return strings.TrimSuffix(net.JoinHostPort(strings.Trim(host, "[]"), port.String()), ":")
}
