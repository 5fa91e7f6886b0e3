package apisixapi

import (
	"encoding/json"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/httpapi"
)

// componentPrefix keeps the names apart from those of the document that this one is merged into.
const componentPrefix = "Apisix"

// OpenAPI returns the paths and components of the API as an OpenAPI 3.0 document in JSON.
func OpenAPI() []byte {
	const tag, exactTag = "API7 and APISIX", "APISIX"
	paths := map[string]object{}
	for _, r := range routes() {
		if paths[r.path] == nil {
			paths[r.path] = object{}
		}
		op := operation(r)
		op["tags"] = []string{tag}
		if strings.HasPrefix(r.path, basePath) {
			op["tags"] = []string{exactTag}
		}
		paths[r.path][strings.ToLower(r.method)] = op
	}
	data, _ := json.Marshal(object{ // only strings, numbers, lists and maps
		"openapi": "3.0.3", "info": object{"title": "The Admin API of " + tag, "version": api7Version},
		"tags": []object{
			{"name": exactTag, "description": "APISIX's Admin API for one group, by its id or name."},
			{"name": tag, "description": "For adc and a7. Requests with gateway_group_id get API7's dialect, and others APISIX's."},
		},
		"paths": paths, "components": object{"schemas": schemas()},
	})
	return data
}

var (
	pathParam = regexp.MustCompile(`{(\w+)}`)
	pathWord  = regexp.MustCompile(`[a-z]+`)
)

func operation(r route) object {
	id := componentPrefix
	path, exact := strings.CutPrefix(r.path, basePath)
	if exact {
		id += "Group"
	}
	for _, word := range pathWord.FindAllString(strings.ToLower(r.method)+"/"+strings.TrimPrefix(path, adminPath), -1) {
		id += strings.ToUpper(word[:1]) + word[1:]
	}
	params := []object{}
	for _, m := range pathParam.FindAllStringSubmatch(r.path, -1) {
		params = append(params, object{"name": m[1], "in": "path", "required": true, "schema": object{"type": "string", "minLength": 1}})
	}
	for _, name := range r.params {
		description, schema := queryParam(name)
		params = append(params, object{"name": name, "in": "query", "description": description, "schema": schema})
	}
	if slices.Contains(r.params, "wait") {
		params = append(params,
			object{"name": "If-Match", "in": "header", "description": "Fail with 412 unless the object has this ETag.", "schema": typed("string")},
			object{"name": "If-None-Match", "in": "header", "description": "With *, fail with 412 if the object exists.", "schema": typed("string")})
	}
	content := func(schema object) object { return object{"application/json": object{"schema": schema}} }
	responses := object{
		"200":     object{"description": "Success", "content": content(r.response)},
		"default": object{"description": "An error", "content": content(ref("Error"))},
	}
	if r.method == http.MethodPut || r.method == http.MethodPost {
		responses["201"] = object{"description": "Created", "content": content(r.response)}
	}
	op := object{"operationId": id, "summary": r.summary, "parameters": params, "responses": responses}
	if r.body != nil {
		op["requestBody"] = object{"required": true, "content": content(r.body)}
	}
	return op
}

func queryParam(name string) (description string, schema object) {
	count := func(most int) object { return object{"type": "integer", "minimum": 1, "maximum": most} }
	switch name {
	case "page":
		return "The page, from 1. Without page and page_size, the list is complete. Below /groups it needs both.", count(1 << 30)
	case "page_size":
		return "The number of objects on a page. Default 10.", count(maxPageSize)
	case "wait":
		return "Respond when all data planes, or with acked:N that percentage, have the change.", object{"type": "string", "pattern": httpapi.WaitValue.String()}
	case "wait_timeout":
		return "How many seconds to wait. Default 30.", count(httpapi.MaxWait)
	case "force":
		return "Also delete a group's objects or a service's routes.", typed("boolean")
	case "all":
		return "Has no effect: all plugins are listed.", typed("boolean")
	case "subsystem":
		return "With stream, only the plugins of stream routes.", object{"type": "string", "enum": []string{"http", "stream"}}
	case "schema_type":
		return "Where the plugin is configured.", object{"type": "string", "enum": []string{"route", "consumer", "metadata"}}
	}
	return map[string]string{
		groupParam:   "The id or name of a group. Default: the key's only group, or else the group default, in APISIX's dialect.",
		"name":       "Part of the name, below /groups as a regular expression; for groups, the whole name or id.",
		"search":     "Part of the id, name or description, in any case.",
		"label":      "The key of a label, or key:value. Parameters of the form labels[key]=value also work.",
		"uri":        "Part of one of the route's URIs, below /groups as a regular expression.",
		"service_id": "Only the routes of this service.",
		"filter":     "A URL-encoded query of service_id and upstream_id.",
	}[name], typed("string")
}

func typed(name string) object   { return object{"type": name} }
func arrayOf(item object) object { return object{"type": "array", "items": item} }
func mapOf(value object) object  { return object{"type": "object", "additionalProperties": value} }
func ref(name string) object     { return object{"$ref": "#/components/schemas/" + componentPrefix + name} }
func listOf(item object) object {
	return objectOf(object{"list": arrayOf(item), "total": typed("integer")}, "list", "total")
}

func valueOf(value object) object {
	return objectOf(object{
		"value": value, "warnings": arrayOf(typed("string")), "key": typed("string"), "createdIndex": typed("integer"), "modifiedIndex": typed("integer"),
	}, "value")
}

func objectOf(properties object, required ...string) object {
	schema := object{"type": "object", "properties": properties}
	if len(required) > 0 {
		schema["required"] = required
	}
	return schema
}

// kindField returns the field of Resource that holds a kind. It has the kind's number.
func kindField(kind musterv1.Kind) protoreflect.FieldDescriptor {
	return (&musterv1.Resource{}).ProtoReflect().Descriptor().Fields().ByNumber(protoreflect.FieldNumber(kind))
}

func schemaName(kind musterv1.Kind) string { return string(kindField(kind).Message().Name()) }

func schemas() object {
	str, integer := typed("string"), typed("integer")
	all := map[string]object{
		"Error": objectOf(object{
			"error_msg": str, "message": str, "errors": arrayOf(objectOf(object{"resource_type": str, "index": integer, "resource_id": str, "error": str}, "error")),
		}, "error_msg"),
		"Result": objectOf(object{"key": str, "deleted": str, "warnings": arrayOf(str)}),
		"GatewayGroup": objectOf(object{
			"id": str, "name": str, "description": str, "labels": mapOf(str), "image_tag": str, "type": str, "prefix": str, "managed_by": str,
			"status": integer, "revision": integer, "created_at": integer, "updated_at": integer,
		}),
		"Instance": objectOf(object{
			"id": str, "gateway_group_id": str, "ip": str, "version": str, "state": str, "revision": integer, "last_heartbeat_time": integer,
			"status": object{"type": "string", "enum": []string{"Healthy", "OnlyHeartbeat", "LostConnection", "Offline"}},
		}, "id", "status"),
		"PluginMetadata": typed("object"), // the bare metadata
	}
	lists := object{}
	for _, kind := range kinds() {
		lists[resource.KindPlural(kind)] = arrayOf(messageSchema(all, kindField(kind).Message()))
	}
	all["Configuration"] = objectOf(lists)
	out := object{}
	for name, schema := range all {
		out[componentPrefix+name] = schema
	}
	return out
}

// messageSchema adds the schemas of a message and of those in it to all, and returns a reference.
func messageSchema(all map[string]object, m protoreflect.MessageDescriptor) object {
	switch name := string(m.Name()); {
	case name == "Struct":
		return typed("object")
	case name == "ListValue":
		return arrayOf(object{"nullable": true})
	case all[name] == nil:
		properties := map[string]object{
			"Route": {"uri": typed("string"), "paths": arrayOf(typed("string")), "host": typed("string"), "remote_addr": typed("string")},
			"Ssl":   {"sni": typed("string")},
		}[name]
		if properties == nil {
			properties = object{}
		}
		for i := range m.Fields().Len() {
			fd := m.Fields().Get(i)
			properties[string(fd.Name())] = fieldSchema(all, fd)
		}
		if name == "Route" { // one field has all of its bits
			properties["priority"] = object{"type": "integer", "format": "int64", "nullable": true}
			delete(properties, "wide_priority")
		}
		all[name] = objectOf(properties)
	}
	return ref(string(m.Name()))
}

// fieldSchema allows null, which clears a field.
func fieldSchema(all map[string]object, fd protoreflect.FieldDescriptor) object {
	var schema object
	switch name := string(fd.Name()); {
	case fd.IsMap():
		schema = mapOf(valueSchema(all, fd.MapValue()))
	case name == "nodes":
		schema = object{"anyOf": []any{arrayOf(valueSchema(all, fd)), mapOf(typed("integer"))}}
	case name == "create_time" || name == "update_time":
		schema = object{"type": "integer", "readOnly": true}
	case fd.IsList():
		schema = arrayOf(valueSchema(all, fd))
	case name == "id" || strings.HasSuffix(name, "_id"):
		schema = object{"anyOf": []any{typed("string"), typed("integer")}}
	default:
		if schema = valueSchema(all, fd); schema["$ref"] != nil {
			schema = object{"allOf": []any{schema}}
		}
	}
	schema["nullable"] = true
	return schema
}

func valueSchema(all map[string]object, fd protoreflect.FieldDescriptor) object {
	switch fd.Kind() {
	case protoreflect.MessageKind:
		return messageSchema(all, fd.Message())
	case protoreflect.StringKind:
		return typed("string")
	case protoreflect.BoolKind:
		return typed("boolean")
	case protoreflect.DoubleKind:
		return typed("number")
	default:
		return typed("integer")
	}
}
