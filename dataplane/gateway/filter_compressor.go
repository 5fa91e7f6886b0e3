package gateway

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	brotliv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/compression/brotli/compressor/v3"
	gzipv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/compression/gzip/compressor/v3"
	compressorv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/compressor/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/wire"
)

var compressorType = filterType{
	config: (*compressorv3.Compressor)(nil), perRoute: (*compressorv3.CompressorPerRoute)(nil),
	fields: `
envoy.extensions.filters.http.compressor.v3.Compressor: response_direction_config compressor_library choose_first
envoy.extensions.filters.http.compressor.v3.Compressor.ResponseDirectionConfig: common_config uncompressible_response_codes weaken_etag_on_compress
envoy.extensions.filters.http.compressor.v3.Compressor.CommonDirectionConfig: min_content_length
envoy.extensions.filters.http.compressor.v3.CompressorPerRoute: overrides
envoy.extensions.filters.http.compressor.v3.CompressorOverrides: response_direction_config compressor_library
envoy.extensions.filters.http.compressor.v3.ResponseDirectionOverrides:
envoy.extensions.compression.gzip.compressor.v3.Gzip: compression_level
envoy.extensions.compression.brotli.compressor.v3.Brotli: quality encoder_mode window_bits input_block_bits
`,
	newFilter: func(_ *Gateway, m proto.Message, _ httpFilter) (httpFilter, error) {
		c := m.(*compressorv3.Compressor)
		common := c.GetResponseDirectionConfig().GetCommonConfig()
		f := &compressorFilter{
			shortest: int64(common.GetMinContentLength().GetValue()), types: wire.CompressedTypes(),
			skipped: append([]uint32{http.StatusNoContent, http.StatusPartialContent, http.StatusNotModified}, c.GetResponseDirectionConfig().GetUncompressibleResponseCodes()...),
		}
		var err error
		f.own, err = newEncoding(c.GetCompressorLibrary())
		return f, err
	},
	newOverride: func(m proto.Message) (any, error) {
		return newEncoding(m.(*compressorv3.CompressorPerRoute).GetOverrides().GetCompressorLibrary())
	},
}

func newEncoding(m *corev3.TypedExtensionConfig) (encoding, error) {
	library, err := m.GetTypedConfig().UnmarshalNew()
	if err != nil {
		return encoding{}, fmt.Errorf("compressor_library: %w", err)
	}
	switch c := library.(type) {
	case *gzipv3.Gzip:
		if c.GetCompressionLevel() > gzipv3.Gzip_BEST_COMPRESSION {
			return encoding{}, fmt.Errorf("compressor_library: the level %s is not supported", c.GetCompressionLevel())
		}
		return encoding{name: "gzip", level: int(c.GetCompressionLevel())}, nil
	case *brotliv3.Brotli:
		return encoding{name: "br", level: int(c.GetQuality().GetValue()), windowBits: int(c.GetWindowBits().GetValue())}, nil
	}
	return encoding{}, errors.New("compressor_library: only gzip and brotli are supported")
}

type compressorFilter struct {
	own      encoding
	shortest int64
	types    []string
	skipped  []uint32 // statuses
}

func (f *compressorFilter) begin(override any) activeFilter {
	if e, ok := override.(encoding); ok {
		return &compression{compressorFilter: f, encoding: e}
	}
	return &compression{compressorFilter: f, encoding: f.own}
}

// compression compresses one response.
type compression struct {
	*compressorFilter
	encoding
	accepted []string // Accept-Encoding, before later filters change it
}

func (c *compression) request(x *exchange) *reply {
	c.accepted = x.in.Header["Accept-Encoding"]
	return nil
}

func (c *compression) response(x *exchange, h http.Header) {
	if x.method == http.MethodHead || slices.Contains(c.skipped, uint32(x.status)) || x.status < 200 || !c.compressible(h) {
		return
	}
	if vary := h["Vary"]; !hasToken(vary, "accept-encoding") {
		h["Vary"] = []string{strings.Join(append(vary, "Accept-Encoding"), ", ")}
	}
	if !accepts(c.accepted, c.name) || !x.room.takeSpare(c.cost()) {
		return
	}
	h["Content-Encoding"] = []string{c.name}
	delete(h, "Content-Length")
	if etag := h["Etag"]; len(etag) > 0 && !strings.HasPrefix(etag[0], "W/") {
		h["Etag"] = []string{"W/" + etag[0]}
	}
	x.w = x.gw.compressors.wrap(x.w, c.encoding)
}

func (c *compression) compressible(h http.Header) bool {
	if length := h["Content-Length"]; len(length) > 0 {
		if n, err := strconv.ParseInt(length[0], 10, 64); err != nil || n < c.shortest {
			return false
		}
	}
	kind, _, _ := strings.Cut(strings.Join(h["Content-Type"], ","), ";")
	return slices.Contains(c.types, strings.ToLower(strings.TrimSpace(kind))) &&
		h["Content-Encoding"] == nil && !hasToken(h["Cache-Control"], "no-transform")
}

// accepts reports whether a client accepts an encoding. Its name takes precedence over `*` (RFC 9110, 12.5.3).
func accepts(lines []string, name string) bool {
	others := false
	for part := range strings.SplitSeq(strings.ToLower(strings.Join(lines, ",")), ",") {
		coding, q, _ := strings.Cut(part, ";")
		weight, err := strconv.ParseFloat(strings.TrimPrefix(strings.TrimSpace(q), "q="), 64)
		switch strings.TrimSpace(coding) {
		case name:
			return err != nil || weight > 0
		case "*":
			others = err != nil || weight > 0
		}
	}
	return others
}
