package apisixapi

import (
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	defaultPageSize = 10
	maxPageSize     = 10000
	// maxPattern bounds a regular expression in a query, in bytes.
	maxPattern = 256
)

// filter selects the objects of a list. All of its conditions must hold.
type filter struct {
	search    string
	name, uri func(string) bool // nil if the query has none
	fields    map[string]string // equal to a value
	labels    map[string]string
	hasLabel  string
}

// labelParam returns the key in a query parameter `labels[key]`.
func labelParam(name string) (string, bool) {
	key, opened := strings.CutPrefix(name, "labels[")
	key, closed := strings.CutSuffix(key, "]")
	return key, opened && closed
}

// matcher returns the condition of a query parameter, or nil if it is empty. Below the base URL of a group it is a regular
// expression, as in APISIX.
func (c *call) matcher(name string) (matches func(string) bool, err error) {
	part := c.query.Get(name)
	switch {
	case part == "":
	case !c.exact:
		matches = func(text string) bool { return strings.Contains(text, part) }
	case len(part) > maxPattern:
		err = invalid("%s is longer than %d bytes", name, maxPattern)
	default:
		pattern, err := regexp.Compile(part)
		if err != nil {
			return nil, invalid("%s is not a regular expression: %v", name, err)
		}
		matches = pattern.MatchString
	}
	return matches, err
}

func (c *call) filter() (f filter, err error) {
	query := c.query
	f = filter{search: query.Get("search"), fields: map[string]string{}, labels: map[string]string{}}
	if f.name, err = c.matcher("name"); err != nil {
		return f, err
	}
	if f.uri, err = c.matcher("uri"); err != nil {
		return f, err
	}
	if key, value, found := strings.Cut(query.Get("label"), ":"); found {
		f.labels[key] = value
	} else {
		f.hasLabel = key
	}
	for name := range query {
		if key, is := labelParam(name); is {
			f.labels[key] = query.Get(name)
		}
	}
	references, err := url.ParseQuery(query.Get("filter"))
	if err != nil {
		return f, invalid("filter is not a valid query: %v", err)
	}
	for name := range references {
		if name != "service_id" && name != "upstream_id" {
			return f, invalid("filter supports service_id and upstream_id, not %.64q", name)
		}
		f.fields[name] = references.Get(name)
	}
	if query.Has("service_id") {
		f.fields["service_id"] = query.Get("service_id")
	}
	return f, nil
}

// isEmpty reports whether the filter has no condition.
func (f filter) isEmpty() bool {
	return f.search == "" && f.name == nil && f.uri == nil && len(f.fields)+len(f.labels) == 0 && f.hasLabel == ""
}

func (f filter) matches(r *musterv1.Resource) bool {
	for name, value := range f.fields {
		if text(r, name) != value {
			return false
		}
	}
	if f.uri != nil && !slices.ContainsFunc(r.GetRoute().GetUris(), f.uri) {
		return false
	}
	var labels map[string]string
	if labeled, is := messageOf(r).Interface().(interface{ GetLabels() map[string]string }); is {
		labels = labeled.GetLabels()
	}
	return (f.name == nil || f.name(text(r, "name")+text(r, "username"))) && f.matchesLabels(labels) &&
		f.finds(idOf(r), text(r, "name"), text(r, "desc"))
}

func (f filter) matchesLabels(labels map[string]string) bool {
	for key, want := range f.labels {
		if value, has := labels[key]; !has || value != want {
			return false
		}
	}
	_, has := labels[f.hasLabel]
	return has || f.hasLabel == ""
}

func (f filter) finds(texts ...string) bool {
	return strings.Contains(strings.ToLower(strings.Join(texts, "\n")), strings.ToLower(f.search))
}

// paging is a requested page. A size of 0 requests everything.
type paging struct{ offset, size int64 }

func pagingOf(query url.Values) (paging, error) {
	if !query.Has("page") && !query.Has("page_size") {
		return paging{}, nil
	}
	page, err := number(query, "page", 1, 1<<30)
	if err != nil {
		return paging{}, err
	}
	size, err := number(query, "page_size", defaultPageSize, maxPageSize)
	return paging{(page - 1) * size, size}, err
}

// paged returns the requested page, or everything if the query asks for none.
func paged[T any](query url.Values, all []T) ([]T, error) {
	p, err := pagingOf(query)
	if err != nil || p.size == 0 {
		return all, err
	}
	n := int64(len(all))
	return all[min(p.offset, n):min(p.offset+p.size, n)], nil
}

// number reads a positive integer from the query.
func number(query url.Values, name string, absent, most int64) (int64, error) {
	if !query.Has(name) {
		return absent, nil
	}
	n, err := strconv.ParseInt(query.Get(name), 10, 64)
	if err != nil || n < 1 || n > most {
		return 0, invalid("%s must be an integer from 1 to %d", name, most)
	}
	return n, nil
}
