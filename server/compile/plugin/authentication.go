package plugin

import (
	"strings"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// ConsumerHeader holds the caller's name for the upstream.
const ConsumerHeader = "x-consumer-username"

// PrivateHeaders returns the headers that no client may send. Upstreams that were behind API7
// trust the headers about the consumer.
func PrivateHeaders() []string {
	return append(consumerIdentity(), wire.HideHeader)
}

// consumerIdentity lists the headers that authentication sets.
func consumerIdentity() []string {
	return []string{ConsumerHeader, "x-credential-identifier", "x-consumer-custom-id"}
}

// Schemas of the fields that several authentication plugins have.
const (
	anonymousSchema = `{"type": "string", "pattern": "^[A-Za-z0-9_-]+$", "description": "The consumer used for callers without credentials. While it does not exist, they get 401. So do callers with invalid credentials; API7 treats them as this consumer too."}`
	// realmPattern keeps a realm within its quotes, also those of Envoy's expressions.
	realmPattern = `^[^'\"%\\\\\\x00-\\x1f\\x7f]*$`
)

// checkAnonymous warns that the filter which looks credentials up cannot fall back to a consumer.
func checkAnonymous(config Config) resource.Problems {
	if config.GetFields()["anonymous_consumer"] == nil {
		return nil
	}
	return difference("anonymous_consumer", "applies only to requests without credentials: invalid ones get 401, where API7 uses this consumer", "have anonymous clients send no credentials")
}

// challenge is the header with which a caller is refused, empty without a realm.
func challenge(scheme, realm string) string {
	if realm == "" {
		return ""
	}
	return scheme + ` realm="` + realm + `"`
}

// unresolved is the problem with a secret that is a reference.
func unresolved(field string) resource.Problems {
	return problemAt(field, resource.CodeUnsupported, "a reference is not resolved here, and would be used literally as the "+strings.ReplaceAll(field, "_", " "), "write the value, or ${NAME} for an environment variable with the flag --env")
}
