package plugin

import (
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
)

// Trust says which certificates a plugin accepts from the service that it calls.
type Trust struct {
	Verify bool `json:"ssl_verify"`
	// CA has certificates in PEM. If it is empty, the data plane's system CAs apply.
	CA string `json:"ssl_ca"`
}

// caSchema is that of a field with CA certificates.
const caSchema = `{"type": "string", "x-ca": true, "description": "The CA certificates to trust, in PEM, instead of the data plane's system CAs."}`

// trustFields returns the schemas of the fields of [Trust]. whose is such as "the store's".
func trustFields(whose string) string {
	return `"ssl_verify": {"type": "boolean", "default": true, "description": "Whether ` + whose + ` certificate is verified."}, "ssl_ca": ` + caSchema
}

// trustOf reads the fields of [Trust] from an object that has passed its schema.
func trustOf(config *structpb.Struct) Trust {
	verify := config.GetFields()["ssl_verify"]
	return Trust{Verify: verify == nil || verify.GetBoolValue(), CA: config.GetFields()["ssl_ca"].GetStringValue()}
}

// checkTLSFields refuses unknown fields below tls: a misspelt one would change what is trusted.
func checkTLSFields(c Config) resource.Problems {
	if c.GetFields()["tls"] == nil {
		return nil
	}
	_, unknown := c.schema.Properties["tls"].unused("tls", c.GetFields()["tls"], false).Warnings()
	for i := range unknown {
		unknown[i].Message, unknown[i].Warning = "unknown field", false
	}
	return unknown
}
