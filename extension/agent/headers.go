package agent

//lint:file-ignore SA1019 ext_proc goes by the field append

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	extprocv3 "github.com/envoyproxy/go-control-plane/envoy/service/ext_proc/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/wire"
)

func headerOf(m *extprocv3.HttpHeaders) http.Header {
	lines := m.GetHeaders().GetHeaders()
	h := make(http.Header, len(lines))
	for _, line := range lines {
		h.Add(line.GetKey(), string(line.GetRawValue()))
	}
	return h
}

// take removes a pseudo header and returns it.
func take(h http.Header, name string) string {
	value := h.Get(name)
	delete(h, name)
	return value
}

func requestOf(m *extprocv3.HttpHeaders) *extension.Request {
	h := headerOf(m)
	r := &extension.Request{Method: take(h, ":method"), Host: take(h, ":authority"), Header: h, Upgrade: h["Upgrade"] != nil}
	r.Scheme = cmp.Or(h.Get("X-Forwarded-Proto"), take(h, ":scheme"))
	r.Path, r.Query, _ = strings.Cut(take(h, ":path"), "?")
	var err error
	if r.Client, err = netip.ParseAddr(h.Get(wire.ClientHeader)); err != nil {
		r.Client, _ = netip.ParseAddr(h.Get("X-Envoy-External-Address")) // Envoy wrote it
	}
	return r
}

// mutation is what makes one header of another.
func mutation(from, to http.Header) *extprocv3.HeaderMutation {
	m := &extprocv3.HeaderMutation{}
	for name := range from {
		if len(to[name]) == 0 {
			m.RemoveHeaders = append(m.RemoveHeaders, strings.ToLower(name))
		}
	}
	for name, values := range to {
		if from == nil && name == "Content-Type" && values == nil {
			values = []string{""} // Envoy would label an answer without a type as text/plain
		}
		if slices.Equal(values, from[name]) {
			continue
		}
		for i, v := range values {
			m.SetHeaders = append(m.SetHeaders, &corev3.HeaderValueOption{
				Header: &corev3.HeaderValue{Key: strings.ToLower(name), RawValue: []byte(v)},
				Append: wrapperspb.Bool(i > 0),
			})
		}
	}
	return m
}
