package openid

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Plugin is the name of the plugin.
const Plugin = "openid-connect"

// The fields of a discovery document that are stored. The plugin has fields of the same names, except
// for the issuer.
const (
	issuer     = "issuer"
	keys       = "jwks_uri"
	authorize  = "authorization_endpoint"
	token      = "token_endpoint"
	endSession = "end_session_endpoint"
)

// Placeholder is a stored document that has all that a configuration needs, for checks without a server.
const Placeholder = `{"issuer":"https://provider.invalid","jwks_uri":"https://provider.invalid/keys",` +
	`"authorization_endpoint":"https://provider.invalid/authorize","token_endpoint":"https://provider.invalid/token"}`

// Config returns the fields of the plugin in an object; nil if it has none, or the plugin is disabled.
func Config(r *musterv1.Resource) map[string]*structpb.Value {
	for _, plugins := range []map[string]*structpb.Struct{
		r.GetRoute().GetPlugins(), r.GetService().GetPlugins(), r.GetPluginConfig().GetPlugins(), r.GetGlobalRule().GetPlugins(),
	} {
		if config := plugins[Plugin].GetFields(); config != nil && !fieldsOf(config["_meta"])["disable"].GetBoolValue() {
			return config
		}
	}
	return nil
}

func fieldsOf(v *structpb.Value) map[string]*structpb.Value { return v.GetStructValue().GetFields() }

// open lists the fields of a document that a configuration uses and does not set itself.
func open(config map[string]*structpb.Value) []string {
	bearer := config["bearer_only"].GetBoolValue()
	if bearer && config["introspect"].GetBoolValue() { // the data plane reads the document itself
		return nil
	}
	var names []string
	if fieldsOf(fieldsOf(config["claim_validator"])["issuer"])["valid_issuers"] == nil {
		names = append(names, issuer)
	}
	if config["public_key"].GetStringValue() == "" {
		names = append(names, keys)
	}
	if !bearer {
		names = append(names, authorize, token, endSession)
	}
	return slices.DeleteFunc(names, func(name string) bool { return name != issuer && config[name].GetStringValue() != "" })
}

// needed is open without the fields that introspection by default makes needless. [DocumentURL] must go on counting those.
// A jwks_uri from the document would turn that default off.
func needed(config map[string]*structpb.Value) []string {
	if config["bearer_only"].GetBoolValue() && Introspects(config) {
		return nil
	}
	return open(config)
}

// Derived lists what must be derived from the URL of an object's discovery document while the
// document is not known.
func Derived(r *musterv1.Resource) []string {
	config := Config(r)
	if config["discovery"].GetStringValue() == "" {
		return nil
	}
	return slices.DeleteFunc(needed(config), func(name string) bool { return name == endSession }) // it is optional
}

// SecretURL begins what [DocumentURL] returns if the URL is a secret. The reference follows.
const SecretURL = "http+"

// DocumentURL returns the URL of the discovery document that would complete an object, or "". The state
// machine indexes objects by it, so its results must not change.
func DocumentURL(r *musterv1.Resource) string {
	config := Config(r)
	switch at := config["discovery"].GetStringValue(); {
	case at == "" || len(open(config)) == 0:
	case resource.IsSecretRef(at):
		return SecretURL + at
	case isURL(at):
		return at
	}
	return ""
}

// Address returns where the document that [DocumentURL] names is read, "" if its secret is unknown or no URL.
func Address(document string, secret func(ref string) (string, bool)) string {
	if ref, isSecret := strings.CutPrefix(document, SecretURL); isSecret {
		if document, _ = secret(ref); !isURL(document) {
			return ""
		}
	}
	return document
}

// Complete sets the fields that an object leaves open from a document that Summarize returned.
func Complete(r *musterv1.Resource, summary string) {
	var document map[string]string
	config := Config(r)
	if config == nil || json.Unmarshal([]byte(summary), &document) != nil {
		return
	}
	for _, name := range needed(config) {
		value := structpb.NewStringValue(document[name])
		if name != issuer {
			config[name] = value
			continue
		}
		object(object(config, "claim_validator"), "issuer")["valid_issuers"] = structpb.NewListValue(&structpb.ListValue{Values: []*structpb.Value{value}})
	}
}

// object returns the fields of a nested object, and adds the object if it is missing.
func object(parent map[string]*structpb.Value, name string) map[string]*structpb.Value {
	if fieldsOf(parent[name]) == nil {
		parent[name] = structpb.NewStructValue(&structpb.Struct{Fields: map[string]*structpb.Value{}})
	}
	return fieldsOf(parent[name])
}

// Summarize checks a discovery document and returns the part that is stored. Documents that differ
// only in other parts have the same summary. The issuer need not match the document's URL, as a provider
// may be reached at an internal address.
func Summarize(body []byte) (string, error) {
	var document map[string]any
	if json.Unmarshal(body, &document) != nil {
		return "", errors.New("the response is not a JSON object")
	}
	summary := map[string]string{}
	for _, name := range []string{issuer, keys, authorize, token, endSession} {
		value, _ := document[name].(string)
		switch {
		case isURL(value):
			summary[name] = value
		case value != "" || name == issuer || name == keys:
			return "", fmt.Errorf("the document has no valid URL in %s", name)
		}
	}
	text, err := json.Marshal(summary)
	return string(text), err
}

var urlSyntax = regexp.MustCompile(`^https?://[!"$-~]{1,500}$`)

func isURL(text string) bool {
	if !urlSyntax.MatchString(text) {
		return false
	}
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.User != nil {
		return false
	}
	port, err := strconv.ParseUint(u.Port(), 10, 16)
	return u.Port() == "" || (err == nil && port > 0)
}
