package httpapi

import (
	"bytes"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/musterhq/muster/internal/protodoc"
)

// object is a part of the OpenAPI document.
type object = map[string]any

// OpenAPI returns the handler of the OpenAPI 3.0 document. It describes the routes of [New], and has the
// paths, components and tags of the extra documents, which are YAML. It needs no credentials, because it is
// the same for all servers of a release.
func OpenAPI(extra ...[]byte) http.Handler {
	document := sync.OnceValues(func() ([]byte, error) { return describe(extra) })
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		text, err := document()
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/yaml")
		_, _ = w.Write(text) // the client may be gone
	})
}

// document has the top-level fields in the usual order.
type document struct {
	OpenAPI    string            `yaml:"openapi"`
	Info       object            `yaml:"info"`
	Security   []object          `yaml:"security"`
	Tags       []object          `yaml:"tags"`
	Paths      map[string]object `yaml:"paths"`
	Components map[string]object `yaml:"components"`
}

const introduction = `The HTTP APIs of muster's admin port.

The operations under /v1 are the gRPC methods of the package muster.v1 in protobuf's JSON mapping. Responses omit
fields with zero values and write 64-bit integers as strings. Requests may also have numbers for those, and must have
no unknown fields or parameters. Errors are google.rpc.Status messages.

These methods are available only by gRPC:
`

func describe(extra [][]byte) ([]byte, error) {
	about := introduction
	for _, method := range slices.Sorted(maps.Keys(grpcOnly)) {
		about += fmt.Sprintf("\n- %s: %s.", method, grpcOnly[method])
	}
	d := describer{comments: protodoc.Comments(), schemas: object{"Status": statusSchema()}}
	doc := document{
		OpenAPI:  "3.0.3",
		Info:     object{"title": "muster", "version": "v1", "description": about},
		Security: []object{{"ApiKeyHeader": []string{}}, {"Bearer": []string{}}},
		Paths:    map[string]object{},
		Components: map[string]object{"schemas": d.schemas, "securitySchemes": {
			"ApiKeyHeader": object{"type": "apiKey", "in": "header", "name": "X-API-KEY"},
			"Bearer":       object{"type": "http", "scheme": "bearer", "description": "An API key, or an ID token of the identity provider."},
		}},
	}
	seen := map[string]int{}
	for _, rt := range routes {
		service, _, _ := strings.Cut(rt.method, ".")
		if seen[service]++; seen[service] == 1 {
			doc.Tags = append(doc.Tags, d.described(object{"name": service}, service))
		}
		op := d.operation(rt)
		op["tags"], op["operationId"] = []string{service}, strings.Replace(rt.method, ".", "_", 1)
		if seen[rt.method]++; seen[rt.method] > 1 {
			op["operationId"] = fmt.Sprint(op["operationId"], seen[rt.method])
		}
		if doc.Paths[rt.path] == nil {
			doc.Paths[rt.path] = object{}
		}
		doc.Paths[rt.path][strings.ToLower(rt.verb)] = op
	}
	for _, text := range extra {
		if err := doc.merge(text); err != nil {
			return nil, fmt.Errorf("OpenAPI document: %w", err)
		}
	}
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	err := encoder.Encode(doc)
	return out.Bytes(), err
}

func (doc *document) merge(text []byte) error {
	var other document
	if err := yaml.Unmarshal(text, &other); err != nil {
		return err
	}
	doc.Tags = append(doc.Tags, other.Tags...)
	for section, components := range other.Components {
		if doc.Components[section] == nil {
			doc.Components[section] = object{}
		}
		if err := addAll(doc.Components[section], components); err != nil {
			return err
		}
	}
	return addAll(doc.Paths, other.Paths)
}

func addAll[V any](to, from map[string]V) error {
	for name, v := range from {
		if _, taken := to[name]; taken {
			return fmt.Errorf("%s is defined twice", name)
		}
		to[name] = v
	}
	return nil
}

// describer converts descriptors, and collects the schemas of their messages.
type describer struct {
	comments map[string][]string
	schemas  object
}

// described adds the comment of a message, field, service or method.
func (d describer) described(o object, name string) object {
	if lines := d.comments[strings.TrimPrefix(name, "muster.v1.")]; len(lines) > 0 {
		o["description"] = strings.ReplaceAll(strings.Join(lines, "\n"), "\t", "    ")
	}
	return o
}

func content(mediaType string, schema object) object {
	return object{mediaType: object{"schema": schema}}
}

func ref(name string) object { return object{"$ref": "#/components/schemas/" + name} }

func (d describer) operation(rt route) object {
	method := rt.descriptor()
	ok := object{"description": "Success.", "content": content(typeJSON, d.message(method.Output()))}
	if method.IsStreamingServer() {
		result, once := d.message(method.Output()), string(method.Name())+"Result"
		d.schemas[once] = object{"type": "object", "required": []string{"result"}, "properties": object{"result": result}}
		ok = object{
			"description": "A stream with one JSON object on each line, of which only the last can be an error. Or one such object, if a parameter asks for that.",
			"content": object{
				typeJSON:   object{"schema": ref(once)},
				typeStream: object{"schema": object{"type": "object", "properties": object{"result": result, "error": ref("Status")}}},
			},
		}
	}
	responses := object{"200": ok, "default": object{"description": "An error.", "content": content(typeJSON, ref("Status"))}}
	if writesRevision[rt.method] || rt.method == waitMethod {
		responses["424"] = object{
			"description": "The revision is stored, but the data planes rejected it, were too slow, or are not connected.", "content": content(typeJSON, ref("Status")),
		}
	}
	op := d.described(object{"summary": string(method.Name()), "x-grpc-method": rt.fullMethod(), "responses": responses}, rt.method)
	if parameters := append(d.parameters(rt, method.Input()), optionParameters(rt)...); len(parameters) > 0 {
		op["parameters"] = parameters
	}
	switch rt.body {
	case "":
	case wholeRequest:
		op["requestBody"] = object{"content": content(typeJSON, d.message(method.Input()))}
	default:
		op["requestBody"] = object{"required": true, "content": content(typeJSON, d.message(fieldNamed(method.Input(), rt.body).Message()))}
	}
	if rt.method == keyless {
		op["security"] = []object{}
	}
	return op
}

// optionParameters describes what [operation.takeOptions] reads.
func optionParameters(rt route) []object {
	parameter := func(name, in, description string, schema object) object {
		return object{"name": name, "in": in, "description": description, "schema": schema}
	}
	switch {
	case writesRevision[rt.method]:
		return []object{
			parameter("wait", "query", "Respond when all data planes, or with acked:N that percentage, have the change.", object{"type": "string", "pattern": WaitValue.String()}),
			parameter("wait_timeout", "query", fmt.Sprintf("How many seconds to wait. Default %d.", defaultWait), object{"type": "integer", "minimum": 1, "maximum": MaxWait}),
		}
	case rt.method == waitMethod:
		// Most generators ignore this parameter, and derive the header from the responses. Others accept */* without it.
		return []object{parameter("Accept", "header", "With only application/json, respond once, when the wait ends.", object{"type": "string", "default": typeJSON})}
	case rt.descriptor().IsStreamingServer():
		return []object{parameter("once", "query", "Respond with the first message only. A client that cannot read streams must set it.", object{"type": "boolean"})}
	}
	return nil
}

func (d describer) parameters(rt route, request protoreflect.MessageDescriptor) (all []object) {
	inPath := map[string]string{}
	for _, name := range rt.pathParameters() {
		inPath[fieldOfPath(request, name)] = name
	}
	var visit func(m protoreflect.MessageDescriptor, prefix string)
	visit = func(m protoreflect.MessageDescriptor, prefix string) {
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			path := prefix + string(f.Name())
			switch {
			case inPath[path] != "":
				all = append(all, d.described(object{"name": inPath[path], "in": "path", "required": true, "schema": d.parameter(f)}, string(f.FullName())))
			case !inQuery(f):
				if prefix == "" && f.Cardinality() != protoreflect.Repeated && !wellKnown(f.Message()) {
					visit(f.Message(), path+".")
				}
			case rt.body != wholeRequest && prefix != rt.body+".":
				all = append(all, d.described(object{"name": path, "in": "query", "schema": d.parameter(f)}, string(f.FullName())))
			}
		}
	}
	visit(request, "")
	return all
}

// parameter is like field, with the short names of enum values.
func (d describer) parameter(f protoreflect.FieldDescriptor) object {
	if f.Enum() == nil {
		return d.field(f)
	}
	names := enumNames(f.Enum())[1:]
	for _, name := range names {
		names = append(names, strings.ToLower(strings.TrimPrefix(name, enumPrefix(f.Enum()))))
	}
	schema := object{"type": "string", "enum": names}
	if f.IsList() {
		return object{"type": "array", "items": schema}
	}
	return schema
}

func (d describer) field(f protoreflect.FieldDescriptor) object {
	switch {
	case f.IsMap():
		return object{"type": "object", "additionalProperties": d.value(f.MapValue())}
	case f.IsList():
		return object{"type": "array", "items": d.value(f)}
	}
	return d.value(f)
}

func (d describer) value(f protoreflect.FieldDescriptor) object {
	switch f.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		return d.message(f.Message())
	case protoreflect.EnumKind:
		return object{"type": "string", "enum": enumNames(f.Enum())}
	case protoreflect.BoolKind:
		return object{"type": "boolean"}
	case protoreflect.StringKind:
		return object{"type": "string"}
	case protoreflect.BytesKind:
		return object{"type": "string", "format": "byte"}
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		return object{"type": "number", "format": f.Kind().String()}
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
		return object{"type": "integer", "format": "int32"}
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return object{"type": "integer", "format": "int64", "minimum": 0, "maximum": uint32(1<<32 - 1)}
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return object{"type": "string", "format": "uint64", "pattern": "^[0-9]{1,20}$"}
	default:
		return object{"type": "string", "format": "int64", "pattern": "^-?[0-9]{1,19}$"}
	}
}

// message returns a reference to the schema of a message, or the schema of a well-known type.
func (d describer) message(m protoreflect.MessageDescriptor) object {
	switch m.FullName() {
	case "google.protobuf.Timestamp":
		return object{"type": "string", "format": "date-time"}
	case "google.protobuf.Duration":
		return object{"type": "string", "pattern": `^-?[0-9]+(\.[0-9]{1,9})?s$`}
	case "google.protobuf.Struct":
		return object{"type": "object", "additionalProperties": true}
	case "google.protobuf.Value":
		return object{}
	case "google.protobuf.ListValue":
		return object{"type": "array", "items": object{}}
	case "google.protobuf.Any":
		return anySchema()
	}
	name := strings.TrimPrefix(string(m.FullName()), "muster.v1.")
	if d.schemas[name] == nil {
		properties := object{}
		d.schemas[name] = d.described(object{"type": "object", "properties": properties}, name)
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			schema := d.field(f)
			if schema["$ref"] != nil { // a reference can have no description
				schema = object{"allOf": []object{schema}}
			}
			if comment := d.comments[name+"."+string(f.Name())]; len(comment) > 0 && strings.HasPrefix(comment[0], "Set by the server") {
				schema["readOnly"] = true
			}
			properties[string(f.Name())] = d.described(schema, string(f.FullName()))
		}
	}
	return ref(name)
}

func anySchema() object {
	return object{"type": "object", "properties": object{"@type": object{"type": "string"}}, "additionalProperties": true}
}

func statusSchema() object {
	return object{"type": "object", "required": []string{"code"}, "properties": object{
		"code":    object{"type": "integer", "format": "int32", "description": "The gRPC status code."},
		"message": object{"type": "string"},
		"details": object{
			"type": "array", "items": anySchema(),
			"description": "google.rpc.ErrorInfo has a stable reason, and google.rpc.BadRequest the invalid fields.",
		},
	}}
}
