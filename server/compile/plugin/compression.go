package plugin

import (
	"fmt"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	brotliv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/compression/brotli/compressor/v3"
	gzipv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/compression/gzip/compressor/v3"
	compressorv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/compressor/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// shortestCompressed is the length of a body, in bytes, from which on it is compressed. It
// stands in the filters, for all routes.
const shortestCompressed = 20

func gzip() Plugin {
	return compression("gzip", `
				"comp_level": {"type": "integer", "default": 1, "minimum": 1, "maximum": 9, "description": "Compression level, from 1 (fastest) to 9 (smallest)."},
				"buffers": {"type": "object", "properties": {
					"number": {"type": "integer", "minimum": 1, "default": 32, "description": "Has no effect."},
					"size": {"type": "integer", "minimum": 1, "default": 4096, "description": "Has no effect."}
				}},`,
		func(config Config) proto.Message {
			var c struct {
				Level int32 `json:"comp_level"`
			}
			config.decode(&c)
			return &gzipv3.Gzip{CompressionLevel: gzipv3.Gzip_CompressionLevel(c.Level)}
		})
}

func brotli() Plugin {
	return compression("brotli", `
				"comp_level": {"type": "integer", "default": 6, "minimum": 0, "maximum": 11, "description": "Compression level, from 0 (fastest) to 11 (smallest)."},
				"mode": {"type": "integer", "default": 0, "minimum": 0, "maximum": 2, "description": "What is compressed: 0 for anything, 1 for text, 2 for fonts."},
				"lgwin": {"type": "integer", "default": 19, "enum": [0, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24], "description": "Window size as a power of 2; 0 uses the compressor's default."},
				"lgblock": {"type": "integer", "default": 0, "enum": [0, 16, 17, 18, 19, 20, 21, 22, 23, 24], "description": "Block size as a power of 2; 0 uses the compressor's default."},`,
		func(config Config) proto.Message {
			var c struct {
				Level  uint32 `json:"comp_level"`
				Mode   int32  `json:"mode"`
				Window uint32 `json:"lgwin"`
				Block  uint32 `json:"lgblock"`
			}
			config.decode(&c)
			out := &brotliv3.Brotli{Quality: wrapperspb.UInt32(c.Level), EncoderMode: brotliv3.Brotli_EncoderMode(c.Mode + 1)}
			if c.Window > 0 {
				out.WindowBits = wrapperspb.UInt32(c.Window)
			}
			if c.Block > 0 {
				out.InputBlockBits = wrapperspb.UInt32(c.Block)
			}
			return out
		})
}

// compression is a plugin that compresses responses. library makes the compressor's settings.
func compression(name, fields string, library func(Config) proto.Message) Plugin {
	settings := func(config Config) *corev3.TypedExtensionConfig {
		return &corev3.TypedExtensionConfig{Name: name, TypedConfig: packed(library(config))}
	}
	p := Plugin{
		Name: name,
		Text: fmt.Sprintf(`Compresses responses for clients that accept %s, if they have at least %d bytes.

It compresses these content types, regardless of types: %s. If both gzip and brotli are enabled, brotli takes
precedence for clients that accept it. Partial responses (206) are not compressed. A strong ETag becomes weak.
Envoy also compresses responses without a Content-Type.`, name, shortestCompressed, strings.Join(wire.CompressedTypes(), ", ")),
		Example: fmt.Sprintf(`
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      %s: {comp_level: 5}
    routes:
      - {name: orders, uris: [/orders/*]}`, name),
		Phase: Outermost,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {` + fields + `
				"types": {"description": "Content types, or \"*\". The types listed above are always the ones compressed."},
				"min_length": {"type": "integer", "default": 20, "minimum": 1, "description": "Minimum response size to compress. Always 20."},
				"http_version": {"type": "number", "default": 1.1, "enum": [1.1, 1.0], "description": "Has no effect: responses to HTTP/1.0 are compressed too."},
				"vary": {"type": "boolean", "default": false, "description": "Whether responses carry Vary: Accept-Encoding. They always do."}
			}
		}`),
		CheckNew: warnOfCompression,
	}
	own := Config{schema: p.Schemas[resource.WhereRoute]}
	p.Filters = []Filter{{Name: name, Single: true, Config: &compressorv3.Compressor{
		ResponseDirectionConfig: &compressorv3.Compressor_ResponseDirectionConfig{
			CommonConfig: &compressorv3.Compressor_CommonDirectionConfig{MinContentLength: wrapperspb.UInt32(shortestCompressed)},
			// Content-Range counts the bytes before compression (RFC 9110, 14.4).
			UncompressibleResponseCodes: []uint32{206},
			WeakenEtagOnCompress:        true,
		},
		CompressorLibrary: settings(own),
		ChooseFirst:       name == "brotli",
	}}}
	p.Compile = func(out *Output, config Config) {
		wanted := settings(config)
		if proto.Equal(wanted, settings(own)) {
			out.configure(name, &routev3.FilterConfig{Config: &anypb.Any{}})
			return
		}
		out.configure(name, &compressorv3.CompressorPerRoute{Override: &compressorv3.CompressorPerRoute_Overrides{Overrides: &compressorv3.CompressorOverrides{
			ResponseDirectionConfig: &compressorv3.ResponseDirectionOverrides{}, CompressorLibrary: wanted,
		}}})
	}
	return p
}

// IsCompression reports whether a plugin, or the filter of that name, compresses responses.
func IsCompression(name string) bool { return name == "gzip" || name == "brotli" }

// withOuterCompression moves the compressors before all code. Responses pass the chain backwards, so code sees them uncompressed.
func withOuterCompression(chain []ChainFilter) []ChainFilter {
	for _, f := range slices.Clone(chain) {
		if IsCompression(f.Name) {
			chain = moved(chain, f.Name, GlobalPrefix+ownedRestrictions)
		}
	}
	return chain
}

// warnOfCompression reports the fields that Envoy cannot set for each route.
func warnOfCompression(config Config) resource.Problems {
	var problems resource.Problems
	warn := func(path, message string) {
		problems = append(problems, resource.Problem{Path: path, Code: resource.CodeUnsupported, Message: message, Hint: "remove it", Warning: true})
	}
	types := config.GetFields()["types"]
	for i, v := range types.GetListValue().GetValues() {
		if !slices.Contains(wire.CompressedTypes(), v.GetStringValue()) {
			warn(fmt.Sprintf("types[%d]", i), v.GetStringValue()+" is not compressed, because the types are the same for all routes")
		}
	}
	if types != nil && problems == nil {
		warn("types", "has no effect: all routes compress the same types, which are HTML, plain text, CSS, JavaScript, JSON, XML and SVG")
	}
	if v := config.GetFields()["vary"]; v != nil && !v.GetBoolValue() {
		warn("vary", "has no effect: responses that may be compressed always have Vary: Accept-Encoding")
	}
	if config.GetFields()["http_version"].GetNumberValue() > 1 {
		warn("http_version", "has no effect: responses to HTTP/1.0 are compressed too")
	}
	if v := config.GetFields()["min_length"]; v != nil && v.GetNumberValue() != shortestCompressed {
		warn("min_length", fmt.Sprintf("responses of at least %d bytes are compressed; the minimum is the same for all routes", shortestCompressed))
	}
	return problems
}
