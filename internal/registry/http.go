package registry

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/names"
)

// maxBody bounds a response after decompression, in bytes.
const maxBody = 16 << 20

const errOtherAPI = serverError("the response is not that of this registry's API; check the address and the prefix")

const credentialsHint = "; check the credentials in the registries' file, and their rights"

// httpServer is a server of Consul, Eureka or Nacos.
type httpServer struct {
	base      string        // the URL without credentials or a final slash
	user      *url.Userinfo // may be nil
	timeout   time.Duration // of a request that does not wait
	weight    float64       // of an instance that has none
	transport *http.Transport
	names     *names.Resolver
}

// request is a GET, or a POST if it has a form.
type request struct {
	path   string // escaped, and with the query
	form   url.Values
	header http.Header
	user   *url.Userinfo // for basic authentication
	wait   time.Duration // adds to the timeout
}

type response struct {
	status int
	header http.Header
	body   []byte
}

// send returns an error unless the status is 200, and the status also then. It uses the transport without a client,
// which would follow redirects and quote the URL in errors.
func (s *httpServer) send(ctx context.Context, r request) (response, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout+r.wait)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.base+r.path, strings.NewReader(r.form.Encode()))
	if err != nil {
		return response{}, serverError("the URL is invalid; check the prefix")
	}
	if r.header != nil {
		req.Header = r.header
	}
	req.Header.Set("Accept", "application/json")
	if r.form != nil {
		req.Method = http.MethodPost
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	if password, _ := r.user.Password(); r.user != nil {
		req.SetBasicAuth(r.user.Username(), password)
	}
	resp, err := s.transport.RoundTrip(req)
	if err != nil {
		return response{}, connectionError(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxBody+1))
	switch {
	case resp.StatusCode != http.StatusOK:
		return response{status: resp.StatusCode}, statusError(resp.StatusCode)
	case err != nil:
		return response{}, connectionError(err)
	case len(body) > maxBody:
		return response{}, fmt.Errorf("the response has more than %d MiB", maxBody>>20)
	}
	return response{resp.StatusCode, resp.Header, body}, nil
}

func statusError(status int) error {
	text := strings.TrimSpace(fmt.Sprintf("status %d %s", status, http.StatusText(status)))
	switch status {
	case http.StatusBadRequest:
		return errors.New(text)
	case http.StatusUnauthorized, http.StatusForbidden:
		return errors.New(text + credentialsHint)
	}
	return serverError(text)
}

// connectionError describes a transport's error, whose own text may quote the response.
func connectionError(err error) serverError {
	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return serverError("the server's name does not resolve: " + lookupCause(err))
	}
	if invalid, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return serverError(invalid.Err.Error() + "; check ca_file")
	}
	if netErr, ok := errors.AsType[net.Error](err); ok && netErr.Timeout() {
		return "timeout"
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return serverError(errno.Error())
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return serverError(op.Err.Error()) // such as a TLS alert
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return "the server closed the connection"
	}
	return "the server does not speak the URL's protocol; check http or https, and the port"
}

// decodeEntries decodes each element of a JSON array on its own, so that an invalid one removes no other.
func decodeEntries[T any](array []byte, convert func(T) instance) (instances []instance, err error) {
	decoder := json.NewDecoder(bytes.NewReader(array))
	if first, _ := decoder.Token(); first != json.Delim('[') || !json.Valid(array) {
		return nil, errOtherAPI
	}
	for decoder.More() {
		if len(instances) == discovery.MaxNodes {
			return nil, errTooManyNodes
		}
		var entry T
		if decoder.Decode(&entry) != nil {
			instances = append(instances, instance{err: errors.New("a field has the wrong type")})
		} else {
			instances = append(instances, convert(entry))
		}
	}
	return instances, nil
}

// numberOr returns a number that JSON has with or without quotes, or a default if it is absent.
func numberOr(n json.Number, absent float64) float64 {
	if n == "" {
		return absent
	}
	value, _ := n.Float64() // infinite if out of range, which instance.parse refuses
	return value
}
