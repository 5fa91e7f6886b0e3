package apisixapi

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/httpapi"
)

// readQuery rejects the parameters that a write would ignore. A read ignores them as APISIX does, with a warning.
func (c *call) readQuery(known []string) (err error) {
	if c.query, err = url.ParseQuery(c.r.URL.RawQuery); err != nil {
		return invalid("the query is not valid: %v", err)
	}
	if query, _ := url.QueryUnescape(c.r.URL.RawQuery); !utf8.ValidString(query) || !utf8.ValidString(c.r.URL.Path) { // gRPC cannot send it
		return invalid("the URL is not valid UTF-8")
	}
	var ignored []*musterv1.Warning
	accepts := "this request accepts: " + cmp.Or(strings.Join(known, ", "), "none")
	for _, name := range slices.Sorted(maps.Keys(c.query)) {
		_, isLabel := labelParam(name)
		unknown := !slices.Contains(known, name) && (!isLabel || !slices.Contains(known, "label"))
		switch {
		case name == groupParam && c.exact:
			return invalid("%s cannot be combined with the base URL /groups/GROUP, which names the group; remove one of them", groupParam)
		case unknown && c.r.Method == http.MethodGet:
			c.query.Del(name)
			ignored = append(ignored, &musterv1.Warning{Message: fmt.Sprintf("the query parameter %.64q is ignored", name), Hint: accepts})
		case name == "ttl":
			return invalid("ttl is not supported: objects do not expire; delete the object when it is no longer needed")
		case unknown:
			return invalid("unknown query parameter %.64q; %s", name, accepts)
		case len(c.query[name]) > 1:
			return invalid("the query parameter %.64q is given more than once", name)
		}
	}
	httpapi.Warn(c.w, ignored)
	return nil
}

// selectGroup sets the group and the dialect of a request by a caller with some grants.
func (c *call) selectGroup(grants []*musterv1.Grant) error {
	if c.exact {
		c.group = c.r.PathValue("group")
		return nil
	}
	c.group = cmp.Or(onlyGroup(grants), "default")
	if c.api7 = c.query.Has(groupParam); c.api7 {
		c.group = c.query.Get(groupParam)
	}
	c.tool = toolOf(c.r, c.api7)
	if c.group == "" { // an unset shell variable must not select the default group
		return invalid("%s is empty; give the id or name of a group", groupParam)
	}
	return nil
}

// onlyGroup returns the id of the one group that grants name, or "". A selector never counts, because it can
// match another group tomorrow.
func onlyGroup(grants []*musterv1.Grant) (id string) {
	for _, g := range grants {
		if g.GetAllGroups() || len(g.GetLabels()) > 0 {
			return ""
		}
		for _, named := range g.GetGroups() {
			if id = cmp.Or(id, named); named != id {
				return ""
			}
		}
	}
	return id
}

// flag reads a boolean query parameter.
func (c *call) flag(name string) (bool, error) {
	value := cmp.Or(c.query.Get(name), "false")
	if value != "true" && value != "false" {
		return false, invalid("%s must be true or false", name)
	}
	return value == "true", nil
}

// readBody sets the body of a request for a route, as valid JSON.
func (c *call) readBody(r route) (err error) {
	if c.body, err = httpapi.ReadBody(c.w, c.r); err != nil {
		return err
	}
	if err := httpapi.CheckQuota(c.conn, c.r, c.group, c.body); err != nil {
		return err
	}
	if err := httpapi.CheckReader(c.conn, c.r, c.body, func(outline []byte) (string, proto.Message) { return c.outlined(r, outline) }); err != nil {
		return err
	}
	if json.Valid(c.body) {
		return nil
	}
	c.body = escapeControls(c.body)
	if err := json.Unmarshal(c.body, new(json.RawMessage)); err != nil {
		return invalid("the request body is not valid JSON: %v", err)
	}
	return nil
}

// escapeControls escapes the line breaks and tabs inside the strings of a JSON text. APISIX's parser accepts them,
// and its manual uploads certificates that way.
func escapeControls(text []byte) []byte {
	out, quoted := make([]byte, 0, len(text)), false
	for i := 0; i < len(text); i++ {
		switch b, control := text[i], strings.IndexByte("\n\r\t", text[i]); {
		case quoted && b == '\\' && i+1 < len(text):
			i++
			out = append(out, b, text[i])
		case quoted && control >= 0:
			out = append(out, '\\', "nrt"[control])
		default:
			out, quoted = append(out, b), quoted != (b == '"')
		}
	}
	return out
}
