package plugin

import (
	"cmp"
	"net/url"
	"strings"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// This file says where plugins read callers' credentials.

// CredentialPlace is a header or a query parameter from which a plugin reads a credential.
type CredentialPlace struct {
	// Name is in lower case for a header.
	Name    string
	InQuery bool
	// Hidden is the value of hide_credentials, and Explicit is false if that is the default.
	Hidden, Explicit bool
	// Plugin is the plugin, or the one of those that multi-auth lists. Path leads to its configuration within multi-auth's.
	Plugin, Path string
}

// Variable returns the variable that holds the credential, as [Canonical] has it.
func (p CredentialPlace) Variable() string {
	if p.InQuery {
		return "arg_" + p.Name
	}
	return Canonical("http_" + p.Name)
}

// CredentialPlaces lists the places of a plugin with the field hide_credentials. The configuration may be invalid.
func (c Configured) CredentialPlaces() (places []CredentialPlace) {
	if c.Disabled() || c.Where == resource.WhereConsumer || c.Where == resource.WhereCredential {
		return nil
	}
	all := []alternative{{name: c.Name}}
	if c.Name == "multi-auth" {
		all = alternatives(Config{Struct: c.Config})
	}
	for _, a := range all {
		fields := cmp.Or(a.config.GetStructValue(), c.Config).GetFields()
		header, parameter := "authorization", ""
		switch a.name {
		case "key-auth":
			header, parameter = cmp.Or(fields["header"].GetStringValue(), usualKeyName), cmp.Or(fields["query"].GetStringValue(), usualKeyName)
		case "jwt-auth":
			header, parameter = cmp.Or(fields["header"].GetStringValue(), header), cmp.Or(fields["query"].GetStringValue(), "jwt")
		case "basic-auth", "hmac-auth", "htpasswd-auth":
		default:
			continue
		}
		place := CredentialPlace{Name: strings.ToLower(header), Hidden: a.name != "jwt-auth", Plugin: a.name, Path: a.path}
		if hide := fields["hide_credentials"]; hide != nil {
			place.Hidden, place.Explicit = hide.GetBoolValue(), true
		}
		places = append(places, place)
		if parameter != "" {
			place.Name, place.InQuery = parameter, true
			places = append(places, place)
		}
	}
	return places
}

// HiddenPlaces returns the places of the credentials that some plugins hide.
func HiddenPlaces(configs ...Configured) (hidden []CredentialPlace) {
	for _, c := range configs {
		for _, p := range c.CredentialPlaces() {
			if p.Hidden {
				hidden = append(hidden, p)
			}
		}
	}
	return hidden
}

// nameCredentials tells the group's loggers the places of a plugin that they would not recognize by name. Each name is a
// secret of its own, so that a request is redacted also on a route without the plugin.
func (o *Output) nameCredentials(c Configured) {
	for _, p := range c.CredentialPlaces() {
		if name := strings.ToLower(p.Name); !resource.IsSecretName(name) {
			o.add(Part{Name: wire.CredentialNames + url.QueryEscape(name)})
		}
	}
}
