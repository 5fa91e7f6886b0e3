package convert

// The fields of an entry of traffic-split that the filters of a backend become.
const requestHeadersField, responseHeadersField = "headers", "response_headers"

// backendFilters returns the fields that the filters of a backendRef add to its entry of traffic-split. Response
// headers guard nothing, so the rule is served without those that cannot be applied.
func (k *kubernetes) backendFilters(ref *value) (fields map[string]any, refusals []refusal) {
	fields = map[string]any{}
	for _, f := range ref.get("filters").items() {
		switch kind := f.get("type").text(); kind {
		case "RequestHeaderModifier":
			headers := listsOf(headerChanges(f.get("requestHeaderModifier"), false))
			if why := k.shareProblem(requestHeadersField, headers); why != "" { // the backend may trust the client's
				refusals = append(refusals, refusal{kind, why, f})
				continue
			}
			fields[requestHeadersField] = headers
		case "ResponseHeaderModifier":
			headers := headerChanges(f.get("responseHeaderModifier"), false)
			if why := k.shareProblem(responseHeadersField, headers); why != "" {
				k.warn(f, "is skipped: "+why, "")
			} else {
				fields[responseHeadersField] = listsOf(headers)
				noteUnderscores(headerChanges(f.get("responseHeaderModifier"), true), f, k.warn)
			}
		default:
			f.plain()
			refusals = append(refusals, refusal{kind, "a backend supports only the filters RequestHeaderModifier and ResponseHeaderModifier", f})
		}
	}
	return fields, refusals
}

// shareProblem says why an entry of traffic-split cannot have a field, or returns "".
func (k *kubernetes) shareProblem(field string, headers any) string {
	share := map[string]any{field: headers}
	return k.problemOf("traffic-split", map[string]any{"rules": []any{map[string]any{"weighted_upstreams": []any{share}}}})
}
