package gateway

import (
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/andybalholm/brotli"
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

// encoding is a compressor with its settings.
type encoding struct {
	name   string // in Accept-Encoding
	cost   int    // an estimate of a writer's memory
	writer func(io.Writer) flusher
}

// flusher compresses what is written to it.
type flusher interface {
	io.WriteCloser
	Flush() error
}

func newEncoding(m *corev3.TypedExtensionConfig) (*encoding, error) {
	library, err := m.GetTypedConfig().UnmarshalNew()
	if err != nil {
		return nil, fmt.Errorf("compressor_library: %w", err)
	}
	switch c := library.(type) {
	case *gzipv3.Gzip:
		level := int(c.GetCompressionLevel())
		if level > gzip.BestCompression {
			return nil, fmt.Errorf("compressor_library: the level %s is not supported", c.GetCompressionLevel())
		}
		return &encoding{"gzip", 1 << 20, func(w io.Writer) flusher {
			out, _ := gzip.NewWriterLevel(w, level) // the level is valid
			return out
		}}, nil
	case *brotliv3.Brotli:
		options := brotli.WriterOptions{Quality: int(c.GetQuality().GetValue()), LGWin: int(c.GetWindowBits().GetValue())}
		return &encoding{"br", 2<<20 + 2<<cmp.Or(options.LGWin, 22), func(w io.Writer) flusher { return brotli.NewWriterOptions(w, options) }}, nil
	}
	return nil, errors.New("compressor_library: only gzip and brotli are supported")
}

type compressorFilter struct {
	own      *encoding
	shortest int64
	types    []string
	skipped  []uint32 // statuses
}

func (f *compressorFilter) begin(override any) activeFilter {
	if e, ok := override.(*encoding); ok {
		return &compression{compressorFilter: f, encoding: e}
	}
	return &compression{compressorFilter: f, encoding: f.own}
}

// compression compresses one response.
type compression struct {
	*compressorFilter
	*encoding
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
	if !accepts(c.accepted, c.name) || !x.room.takeSpare(c.cost) {
		return
	}
	h["Content-Encoding"] = []string{c.name}
	delete(h, "Content-Length")
	if etag := h["Etag"]; len(etag) > 0 && !strings.HasPrefix(etag[0], "W/") {
		h["Etag"] = []string{"W/" + etag[0]}
	}
	x.w = &compressedWriter{ResponseWriter: x.w, out: c.writer(x.w)}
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

// compressedWriter compresses the body of a response.
type compressedWriter struct {
	http.ResponseWriter
	out flusher
}

func (w *compressedWriter) Write(p []byte) (int, error) { return w.out.Write(p) }

// Unwrap is for http.ResponseController.
func (w *compressedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// FlushError is Flush for http.ResponseController.
func (w *compressedWriter) FlushError() error {
	if err := w.out.Flush(); err != nil {
		return err
	}
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Close writes what is left.
func (w *compressedWriter) Close() error { return w.out.Close() }
