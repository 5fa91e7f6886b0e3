package gateway

import (
	"fmt"
	"net/http"
	"strconv"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/wire"
)

// responseChange does what the script behind wire.ResponsesScript does: it gives responses
// another status and body.
type responseChange struct {
	status int     // 0 for the response's own
	body   *string // nil for the response's own
}

func newResponseChange(settings *structpb.Struct) (*responseChange, error) {
	c := &responseChange{}
	for name, v := range settings.GetFields() {
		text := v.GetStringValue()
		switch name {
		case "status":
			status, err := strconv.Atoi(text)
			if err != nil || status < 200 || status > 599 {
				return nil, fmt.Errorf("%q is not a response status code", text)
			}
			c.status = status
		case "body":
			body := make([]byte, 0, len(text)) // a code point is a byte
			for _, r := range text {
				body = append(body, byte(r))
			}
			whole := string(body)
			c.body = &whole
		default:
			return nil, fmt.Errorf("the setting %q of responses is not supported", name)
		}
	}
	return c, nil
}

func (c *responseChange) request(*exchange) *reply { return nil }

func (c *responseChange) response(x *exchange, h http.Header) {
	status, body := c.status, c.body
	if x.route != nil && x.route.change.status != 0 {
		status = x.route.change.status
	}
	if x.route != nil && x.route.change.body != nil {
		body = x.route.change.body
	}
	delete(h, headerName(wire.MethodHeader))
	if x.status == http.StatusSwitchingProtocols {
		return
	}
	if status != 0 {
		x.status = status
	}
	none := x.status == http.StatusNoContent || x.status == http.StatusNotModified
	if body == nil && (status == 0 || !none) {
		return
	}
	for _, name := range []string{"Content-Encoding", "Last-Modified", "Etag", "Content-Length"} {
		delete(h, name)
	}
	if none {
		x.newBody = new(string)
		return
	}
	h["Content-Length"] = []string{strconv.Itoa(len(*body))}
	x.newBody = body
}
