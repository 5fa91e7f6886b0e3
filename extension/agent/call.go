package agent

import (
	"errors"
	"io"
	"net/http"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"time"

	filterv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ext_proc/v3"
	extprocv3 "github.com/envoyproxy/go-control-plane/envoy/service/ext_proc/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/wire"
)

// slow is how long steps may take before Envoy is asked for more time. Its own timeout is short, so that
// it soon gives up on an agent that hangs.
const slow = 250 * time.Millisecond

// errEnded must stand for every early end of a call: one that ends without an error lets the request pass.
var errEnded = errors.New("the call ended before the plugins had decided")

type processor struct {
	host *extension.Host
	room bodyRoom
}

// Process serves the one call of a request.
func (p processor) Process(stream extprocv3.ExternalProcessor_ProcessServer) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			p.host.Logger.Error("a plugin failed", "panic", cause, "stack", string(debug.Stack()))
			err = errEnded
		}
	}()
	var steps extension.Steps
	named, _ := metadata.FromIncomingContext(stream.Context())
	for key, ids := range named {
		if steps, err = p.host.WithStep(steps, key, ids[0]); err != nil {
			return err
		}
	}
	first, err := stream.Recv()
	if first.GetRequestBody() != nil {
		return countBody(stream, steps, first.GetRequestBody())
	}
	if err != nil || first.GetRequestHeaders() == nil || len(steps) == 0 {
		return errEnded
	}
	c := &call{stream: stream, r: requestOf(first.GetRequestHeaders()), room: p.room, large: named[wire.BodyLimitKey] != nil}
	p.host.LargeBodies().Allow(c.r, strings.Join(named[wire.BodyLimitKey], ","))
	defer c.r.Done()
	if !first.GetRequestHeaders().GetEndOfStream() && !c.r.Upgrade {
		c.r.ReadBody = c.readBody
	} else if c.r.Upgrade && (strings.Trim(c.r.Header.Get("Content-Length"), "0") != "" || c.r.Header.Get(wire.ChunkedHeader) != "") {
		c.r.ReadBody = extension.UpgradeBody
	}
	if passed, err := c.request(steps); err != nil || !passed {
		return err
	}
	return c.response()
}

// call is the stream of one request.
type call struct {
	stream extprocv3.ExternalProcessor_ProcessServer
	r      *extension.Request
	atBody bool // Envoy waits for the reply to the body, not to the headers

	room       bodyRoom
	large      bool  // Envoy may send a large body
	held       int64 // bytes of the room
	overloaded bool  // the body found no room

	mu    sync.Mutex  // keeps the timer's message apart from the reply
	timer *time.Timer // nil unless steps are working
}

// startWork asks Envoy for more time unless stopWork comes soon.
func (c *call) startWork() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timer != nil {
		return
	}
	c.timer = time.AfterFunc(slow, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.timer != nil {
			_ = c.stream.Send(&extprocv3.ProcessingResponse{OverrideMessageTimeout: durationpb.New(wire.MaxCallTime)}) // or the reply fails, too
		}
	})
}

func (c *call) stopWork() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timer != nil {
		c.timer.Stop()
		c.timer = nil
	}
}

func (c *call) run(steps extension.Steps) *extension.Response {
	c.startWork()
	defer c.stopWork()
	return steps.Run(c.stream.Context(), c.r)
}

// withResponse is the mode in which Envoy sends the headers of the response. Asking for trailers keeps the
// call open until the request ends.
func withResponse() *filterv3.ProcessingMode {
	return &filterv3.ProcessingMode{ResponseHeaderMode: filterv3.ProcessingMode_SEND, ResponseTrailerMode: filterv3.ProcessingMode_SEND}
}

func (c *call) readBody() ([]byte, error) {
	declared, _ := strconv.ParseInt(c.r.Header.Get("Content-Length"), 10, 64)
	if declared > c.r.BodyLimit() {
		return nil, extension.ErrTooLarge
	}
	c.stopWork()
	// Only this reply can set the mode, and later steps may want the response.
	mode := withResponse()
	mode.RequestBodyMode = filterv3.ProcessingMode_BUFFERED
	unknownLength := c.r.Header.Get("Content-Length") == ""
	if unknownLength {
		// If the body fills Envoy's buffer before this reply arrives, Envoy stops reading, and with
		// BUFFERED it would wait for the rest forever. In this mode it sends what it has.
		mode.RequestBodyMode = filterv3.ProcessingMode_BUFFERED_PARTIAL
	}
	if err := c.stream.Send(&extprocv3.ProcessingResponse{
		Response: &extprocv3.ProcessingResponse_RequestHeaders{RequestHeaders: &extprocv3.HeadersResponse{}}, ModeOverride: mode,
	}); err != nil {
		return nil, err
	}
	receive := c.stream.Recv
	if c.large && (unknownLength || declared > wire.MaxBody) {
		receive = c.receiveLarge
	}
	m, err := receive()
	if errors.Is(err, extension.ErrTooLarge) || headerOf(m.GetResponseHeaders()).Get(":status") == "413" { // Envoy's buffer is full
		return nil, extension.ErrTooLarge
	}
	if err != nil || m.GetRequestBody() == nil {
		return nil, errEnded
	}
	c.atBody = true
	c.startWork()
	if int64(len(m.GetRequestBody().GetBody())) > c.r.BodyLimit() || unknownLength && !m.GetRequestBody().GetEndOfStream() {
		return nil, extension.ErrTooLarge
	}
	return m.GetRequestBody().GetBody(), nil
}

// request runs the steps, tells Envoy the outcome, and reports whether the request goes on.
func (c *call) request(steps extension.Steps) (passed bool, err error) {
	defer c.releaseBody()
	r := c.r
	header, uri := r.Header.Clone(), r.URI()
	if answer := c.run(steps); answer != nil {
		if c.overloaded {
			answer = extension.Text(http.StatusServiceUnavailable, "")
		}
		return false, c.stream.Send(immediate(answer))
	}
	changes := &extprocv3.CommonResponse{}
	if body, set := r.NewBody(); set {
		changes.BodyMutation = newBody(body)
		if !c.atBody {
			changes.Status = extprocv3.CommonResponse_CONTINUE_AND_REPLACE
		}
	}
	if r.URI() != uri {
		r.Header[":path"] = []string{r.URI()}
	}
	changes.HeaderMutation = mutation(header, r.Header)
	reply := &extprocv3.ProcessingResponse{}
	if c.atBody {
		reply.Response = &extprocv3.ProcessingResponse_RequestBody{RequestBody: &extprocv3.BodyResponse{Response: changes}}
	} else {
		reply.Response = &extprocv3.ProcessingResponse_RequestHeaders{RequestHeaders: &extprocv3.HeadersResponse{Response: changes}}
		if r.WantsResponse() || r.WantsDone() {
			reply.ModeOverride = withResponse()
		}
	}
	return true, c.stream.Send(reply)
}

// immediate has Envoy send the client a response in place of the upstream's.
func immediate(answer *extension.Response) *extprocv3.ProcessingResponse {
	return &extprocv3.ProcessingResponse{Response: &extprocv3.ProcessingResponse_ImmediateResponse{
		ImmediateResponse: &extprocv3.ImmediateResponse{
			Status:  &typev3.HttpStatus{Code: typev3.StatusCode(answer.Status)},
			Headers: mutation(nil, answer.Header), Body: answer.Body, Details: wire.PluginAnswered,
		},
	}}
}

// response follows the response for as long as a step has use for it.
func (c *call) response() error {
	resp := &extension.Response{}
	for c.r.WantsResponse() || resp.WantsBody() || c.r.WantsDone() {
		m, err := c.stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		var reply *extprocv3.ProcessingResponse
		switch {
		case err != nil:
		case m.GetResponseHeaders() != nil:
			reply = c.responseHeaders(resp, m.GetResponseHeaders())
		case m.GetResponseBody() != nil:
			reply, err = c.responseBody(resp, m.GetResponseBody())
		default:
			if resp.Rewrites() { // the trailers end the body
				if reply, err = c.responseBody(resp, nil); err == nil {
					err = c.stream.Send(reply)
				}
			}
			reply = &extprocv3.ProcessingResponse{Response: &extprocv3.ProcessingResponse_ResponseTrailers{ResponseTrailers: &extprocv3.TrailersResponse{}}}
		}
		if err != nil {
			return err
		}
		if err := c.stream.Send(reply); err != nil || resp.Ended() {
			return err
		}
	}
	return nil
}

func (c *call) responseHeaders(resp *extension.Response, m *extprocv3.HttpHeaders) *extprocv3.ProcessingResponse {
	resp.Header = headerOf(m)
	status, _ := strconv.Atoi(take(resp.Header, ":status"))
	before := resp.Header.Clone()
	resp.Status = status
	c.startWork()
	c.r.Respond(resp)
	c.stopWork()
	if status == http.StatusSwitchingProtocols && resp.Status != status { // or Envoy would wait for the end of the tunnel
		return immediate(extension.Text(resp.Status, ""))
	}
	changes := &extprocv3.CommonResponse{}
	if m.GetEndOfStream() {
		c.startWork()
		body, err := resp.Pass(nil, true)
		c.stopWork()
		if err != nil {
			return immediate(extension.Text(http.StatusServiceUnavailable, ""))
		}
		if len(body) > 0 {
			changes.Status, changes.BodyMutation = extprocv3.CommonResponse_CONTINUE_AND_REPLACE, newBody(body)
		}
	}
	if resp.Status != status {
		resp.Header[":status"] = []string{strconv.Itoa(resp.Status)}
	}
	if !m.GetEndOfStream() && !resp.WantsBody() {
		// While Envoy waits for this reply, a script that replaces the body overwrites the length with that of each part.
		before.Del("Content-Length")
	}
	changes.HeaderMutation = mutation(before, resp.Header)
	reply := &extprocv3.ProcessingResponse{Response: &extprocv3.ProcessingResponse_ResponseHeaders{
		ResponseHeaders: &extprocv3.HeadersResponse{Response: changes},
	}}
	if resp.WantsBody() {
		// Envoy's own buffer would hold only 64 KiB for a client of HTTP/2.
		reply.ModeOverride = withResponse()
		reply.ModeOverride.ResponseBodyMode = filterv3.ProcessingMode_STREAMED
	}
	if resp.Rewrites() { // only this mode takes a body after Envoy has sent the trailers
		reply.ModeOverride.ResponseBodyMode = filterv3.ProcessingMode_FULL_DUPLEX_STREAMED
	}
	return reply
}

// responseBody passes a part of the body through the steps. m is nil where trailers end the body.
func (c *call) responseBody(resp *extension.Response, m *extprocv3.HttpBody) (*extprocv3.ProcessingResponse, error) {
	rewrites := resp.Rewrites()
	if !rewrites { // Envoy has no timeout in the other mode
		c.startWork()
		defer c.stopWork()
	}
	part, err := resp.Pass(m.GetBody(), m == nil || m.GetEndOfStream())
	changes := &extprocv3.CommonResponse{}
	if rewrites {
		changes.BodyMutation = &extprocv3.BodyMutation{Mutation: &extprocv3.BodyMutation_StreamedResponse{
			StreamedResponse: &extprocv3.StreamedBodyResponse{Body: part, EndOfStream: m.GetEndOfStream() || (m != nil && resp.Ended())},
		}}
	}
	return &extprocv3.ProcessingResponse{Response: &extprocv3.ProcessingResponse_ResponseBody{ResponseBody: &extprocv3.BodyResponse{Response: changes}}}, err
}

func newBody(body []byte) *extprocv3.BodyMutation {
	return &extprocv3.BodyMutation{Mutation: &extprocv3.BodyMutation_Body{Body: body}}
}
