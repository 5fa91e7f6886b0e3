package gateway

import (
	"context"
	"io"
	"testing"

	"github.com/musterhq/muster/extension"
)

func TestPassReplaced_GivesUpOnABodyThatDoesNotEnd(t *testing.T) {
	resp := &extension.Response{}
	resp.CopyBody(func([]byte) { t.Error("an incomplete body was copied") })
	x := &exchange{gw: bareLab(t).gw, active: []activeFilter{&pluginBody{resp: resp}}}
	body, _ := io.Pipe()
	x.passReplaced(body, func() { _ = body.CloseWithError(context.Canceled) })
}
