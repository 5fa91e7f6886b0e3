package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/wire"
)

// authService does what the script behind wire.ForwardAuthScript does: it asks the service of a
// global rule, and then that in the route's metadata under the filter's name, about each request.
type authService struct {
	ofRules *structpb.Struct
	filter  string
}

func (s authService) named(filter string) activeFilter { return authService{s.ofRules, filter} }

func (s authService) request(x *exchange) *reply {
	services := []*structpb.Struct{s.ofRules}
	if x.route != nil {
		services = append(services, x.route.metadata[s.filter])
	}
	for _, settings := range services {
		if service := settings.GetFields()["service"].GetStructValue(); service != nil {
			if refusal := askAboutReadings(x, service.GetFields()); refusal != nil {
				return refusal
			}
		}
	}
	return nil
}

func (authService) response(*exchange, http.Header) {}

// askAboutReadings is askService, but responds with 400 if the service admits the path and not each of its readings.
func askAboutReadings(x *exchange, service map[string]*structpb.Value) *reply {
	path, admitted := x.path, true
	for _, reading := range x.readings() {
		unvouched := maps.Clone(service) // only the answer about the path itself changes the request
		delete(unvouched, "upstream")
		x.path = reading
		admitted = admitted && askService(x, unvouched) == nil
	}
	x.path = path
	if refusal := askService(x, service); refusal != nil || admitted {
		return refusal
	}
	return ambiguousSlashes
}

// maxAuthAnswer bounds the body of a service's answer. A longer one is dropped.
const maxAuthAnswer = 1 << 20

func askService(x *exchange, service map[string]*structpb.Value) *reply {
	question := http.Header{
		"X-Forwarded-Proto":  x.in.Header["X-Forwarded-Proto"],
		"X-Forwarded-Method": {cmp.Or(x.newMethod, x.method)},
		"X-Forwarded-Host":   x.in.Header[headerName(wire.HostHeader)],
		"X-Forwarded-Uri":    {x.fullPath()},
		"X-Forwarded-For":    {cmp.Or(x.real, x.client).String()},
		"User-Agent":         nil, // keeps net/http from adding its own
	}
	for name := range headerNames(service["request"]) {
		// One line, or a service could verify the first and the upstream trust the last.
		if lines := x.in.Header[name]; question[name] == nil && len(lines) > 0 {
			separator := ","
			if name == "Cookie" {
				separator = "; "
			}
			question[name] = []string{strings.Join(lines, separator)}
		}
	}
	to, err := url.ParseRequestURI(service["path"].GetStringValue())
	if err != nil {
		return &reply{status: http.StatusInternalServerError}
	}
	to.Host = service["host"].GetStringValue()
	ctx, cancel := context.WithTimeout(x.in.Context(), time.Duration(service["timeout"].GetNumberValue())*time.Millisecond)
	defer cancel()
	answer, body, err := x.table.callOut(ctx, service["cluster"].GetStringValue(), &http.Request{Method: http.MethodGet, URL: to, Header: question}, maxAuthAnswer)
	if x.in.Context().Err() == nil { // a client that leaves is no failure of the service
		x.gw.plugins.ReportDependency("forward-auth", to.Host, authFailure(answer, err))
	}
	switch {
	case err == nil:
	case answer != nil && (answer.StatusCode >= http.StatusMultipleChoices || errors.Is(err, errTooLong)):
		body = nil // the status is the service's decision, whatever became of the body
	case service["optional"].GetBoolValue() && x.in.Context().Err() == nil: // else the client has ended the call
		answer = &http.Response{StatusCode: http.StatusOK}
	default:
		failed, _ := strconv.Atoi(service["failed"].GetStringValue())
		return &reply{status: failed}
	}
	if answer.StatusCode >= http.StatusMultipleChoices {
		refusal := &reply{status: answer.StatusCode, body: string(body), header: http.Header{}}
		for name := range headerNames(service["client"]) {
			if values := answer.Header[name]; len(values) > 0 {
				refusal.header[name] = values
			}
		}
		return refusal
	}
	for name := range headerNames(service["upstream"]) {
		catalog.RemoveHeader(x.in.Header, name)
	}
	for name := range headerNames(service["upstream"]) {
		if values := answer.Header[name]; len(values) > 0 {
			x.in.Header[name] = values
		}
	}
	return nil
}

// authFailure returns why a call counts as a failure of the service, nil if it does not.
func authFailure(answer *http.Response, err error) error {
	switch {
	case answer != nil && answer.StatusCode >= http.StatusInternalServerError:
		return fmt.Errorf("status %d", answer.StatusCode)
	case errors.Is(err, errTooLong):
		return nil
	}
	return err
}

// headerNames yields the names in a list, as http.Header has them.
func headerNames(list *structpb.Value) func(func(string) bool) {
	return func(yield func(string) bool) {
		for _, v := range list.GetListValue().GetValues() {
			if !yield(headerName(v.GetStringValue())) {
				return
			}
		}
	}
}
