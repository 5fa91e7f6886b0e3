package code

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"syscall"
	"time"

	"github.com/musterhq/muster/extension/internal/outbound"
	"github.com/musterhq/muster/internal/luaapi"
)

// The limits of the HTTP calls of code.
const (
	maxFetches   = 10
	maxFetchTime = time.Minute
	maxFetched   = 8 << 20
	// maxFetching bounds the concurrent calls of a program. It ends the recursion of code that calls its own route.
	maxFetching = 1000
)

var errFetchedSize = errors.New("the response of an HTTP call is larger than 8 MiB")

func (r *request) Fetch(call luaapi.Outbound) (_ *luaapi.Response, failure string, err error) {
	if r.fetches++; r.fetches > maxFetches {
		return nil, "", fmt.Errorf("more than %d HTTP calls for one request", maxFetches)
	}
	defer r.execution.fetching.Add(-1)
	if r.execution.fetching.Add(1) > maxFetching {
		return nil, "", errOverloaded
	}
	r.budget.pause()
	began, left := time.Now(), maxFetchTime-r.fetchTime
	ctx, cancel := context.WithTimeout(r.ctx, min(cmp.Or(call.Timeout, left), left))
	defer cancel()
	resp, err := r.send(ctx, call)
	r.fetchTime += time.Since(began)
	switch {
	case err == nil, errors.Is(err, errFetchedSize):
		return resp, "", err
	case r.ctx.Err() != nil:
		return nil, "", r.ctx.Err()
	case r.fetchTime >= maxFetchTime:
		return nil, "", fmt.Errorf("the HTTP calls of one request took more than %v", maxFetchTime)
	case ctx.Err() != nil: // code compares these two with the words of OpenResty
		return nil, "timeout", nil
	case errors.Is(err, syscall.ECONNREFUSED):
		return nil, "connection refused", nil
	}
	return nil, err.Error(), nil
}

// reservingReader charges for what it reads twice, since a buffer grows by copying.
type reservingReader struct {
	io.Reader
	reserve func(bytes int)
}

func (r reservingReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.reserve(2 * n)
	return n, err
}

func (r *request) send(ctx context.Context, call luaapi.Outbound) (*luaapi.Response, error) {
	req, err := http.NewRequestWithContext(ctx, call.Method, call.URL, bytes.NewReader(call.Body))
	if err != nil {
		return nil, errors.New("bad uri") // the cause quotes the URL, which may have a secret
	}
	maps.Copy(req.Header, call.Header)
	req.Host = cmp.Or(req.Header.Get("Host"), req.Host)
	resp, err := r.execution.runtime.connections.Transport(outbound.Trust{Verify: call.Verify}).RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(reservingReader{io.LimitReader(resp.Body, maxFetched+1), call.Reserve})
	if len(body) > maxFetched {
		return nil, errFetchedSize
	}
	_, reason, _ := strings.Cut(resp.Status, " ")
	resp.Header[luaapi.ReasonHeader] = []string{reason}
	return &luaapi.Response{Status: resp.StatusCode, Header: resp.Header, Body: body}, err
}
