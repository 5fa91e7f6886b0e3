package openid

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/go-jose/go-jose/v4"
)

// ParseKeys returns the signing keys in a JSON Web Key Set. It skips keys of unknown types (RFC 7517,
// section 5).
func ParseKeys(body []byte) ([]jose.JSONWebKey, error) {
	var set struct{ Keys []json.RawMessage }
	if json.Unmarshal(body, &set) != nil || set.Keys == nil {
		return nil, errors.New("the response is not a key set")
	}
	usable := []jose.JSONWebKey{}
	for _, text := range set.Keys {
		if key := (jose.JSONWebKey{}); key.UnmarshalJSON(bareKey(text)) == nil && key.Use != "enc" {
			usable = append(usable, key)
		}
	}
	return usable, nil
}

// bareKey removes a key's certificates and thumbprints, and the padding of its numbers. Envoy ignores
// these, but go-jose rejects the whole key for a flaw in them.
func bareKey(text []byte) []byte {
	var members map[string]any
	_ = json.Unmarshal(text, &members) // the result is then no key
	for name, value := range members {
		if s, _ := value.(string); strings.HasPrefix(name, "x5") {
			delete(members, name)
		} else if slices.Contains([]string{"n", "e", "x", "y"}, name) {
			members[name] = strings.TrimRight(s, "=")
		}
	}
	text, _ = json.Marshal(members) // decoded from JSON
	return text
}

// StatusError is a provider's response with another status than 200.
type StatusError struct {
	Status int
	// Code is the error code of RFC 6749, section 5.2, or "". The rest of a body may hold secrets.
	Code string
}

// NewStatusError reads a response.
func NewStatusError(status int, body []byte) *StatusError {
	var response struct{ Error string }
	known := []string{"invalid_request", "invalid_client", "invalid_grant", "unauthorized_client", "unsupported_grant_type", "invalid_scope"}
	if json.Unmarshal(body, &response) != nil || !slices.Contains(known, response.Error) {
		return &StatusError{Status: status}
	}
	return &StatusError{status, response.Error}
}

func (e *StatusError) Error() string {
	status := fmt.Sprintf("status %d", e.Status)
	if e.Code != "" {
		status += " (" + e.Code + ")"
	}
	switch {
	case !Final(e):
		return "temporarily unavailable: " + status
	case e.aboutClient():
		return "refused with " + status + "; check client_id and client_secret"
	}
	return "refused with " + status + "; check the URL and the client's registration"
}

// Final reports whether a retry would fail with the same error.
func Final(err error) bool {
	e, ok := errors.AsType[*StatusError](err)
	return ok && e.Status < 500 && e.Status != 408 && e.Status != 429
}

// Fault returns the error of a request about a user's code or token, unless that code or token may have
// caused it. Anybody can send an invalid one.
func Fault(err error) error {
	e, ok := errors.AsType[*StatusError](err)
	if ok && !e.aboutClient() && (e.Code == "invalid_grant" || e.Status == 400 || e.Status == 413) {
		return nil
	}
	return err
}

func (e *StatusError) aboutClient() bool {
	return e.Code == "invalid_client" || e.Code == "unauthorized_client" || (e.Status == 401 && e.Code == "")
}
