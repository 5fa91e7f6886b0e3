package agent

import (
	"errors"
	"io"

	extprocv3 "github.com/envoyproxy/go-control-plane/envoy/service/ext_proc/v3"

	"github.com/musterhq/muster/extension"
)

// countBody serves a call that has only the parts of a request's body. Envoy forwards a part after
// the reply to it, so the upstream never gets more than the limit.
func countBody(stream extprocv3.ExternalProcessor_ProcessServer, steps extension.Steps, part *extprocv3.HttpBody) error {
	r := &extension.Request{}
	if steps.Run(stream.Context(), r) != nil || r.MaxBody == 0 {
		return errEnded
	}
	pass := &extprocv3.ProcessingResponse{Response: &extprocv3.ProcessingResponse_RequestBody{RequestBody: &extprocv3.BodyResponse{}}}
	for left := r.MaxBody; part != nil; {
		if left -= int64(len(part.GetBody())); left < 0 {
			return stream.Send(immediate(extension.Unreadable(extension.ErrTooLarge)))
		}
		if err := stream.Send(pass); err != nil || part.GetEndOfStream() {
			return err
		}
		next, err := stream.Recv()
		if errors.Is(err, io.EOF) { // trailers have ended the body, or the request is over
			return nil
		}
		part = next.GetRequestBody()
	}
	return errEnded
}
