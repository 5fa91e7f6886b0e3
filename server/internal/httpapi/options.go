package httpapi

import (
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// options are what an HTTP request can ask for beyond its gRPC message.
type options struct {
	// wait is what a write waits for, or nil.
	wait *musterv1.WaitRequest
	// once replaces a stream with one response.
	once bool
}

// takeOptions reads the options that the operation has, and removes their parameters from the query.
func (op *operation) takeOptions(header http.Header, group string, query url.Values) (o options, err error) {
	switch {
	case writesRevision[op.method]:
		o.wait, err = ParseWait(group, query)
		query.Del("wait")
		query.Del("wait_timeout")
	case op.method == waitMethod:
		o.once = acceptsOnlyJSON(header)
	case op.streams && query.Has("once"): // not by Accept: that would end the watch of a program that reads its lines
		if o.once, err = strconv.ParseBool(query.Get("once")); err != nil {
			err = invalid("once", "must be true or false")
		}
		query.Del("once")
	}
	return o, err
}

// acceptsOnlyJSON reports whether a request accepts JSON and no stream. A preference is not enough: by default axios,
// jQuery and HTTPie put JSON before */*, also in programs that read the stream.
func acceptsOnlyJSON(header http.Header) bool {
	accepted := map[string]bool{}
	for item := range strings.SplitSeq(strings.Join(header.Values("Accept"), ","), ",") {
		if mediaRange, parameters, err := mime.ParseMediaType(item); err == nil {
			q, err := strconv.ParseFloat(parameters["q"], 64)
			accepted[mediaRange] = err != nil || q > 0
		}
	}
	accepts := func(mediaType string) bool {
		ranges := []string{mediaType, "application/*", "*/*"} // the most specific one decides
		i := slices.IndexFunc(ranges, func(r string) bool { _, listed := accepted[r]; return listed })
		return i >= 0 && accepted[ranges[i]]
	}
	return accepts(typeJSON) && !accepts(typeStream)
}
