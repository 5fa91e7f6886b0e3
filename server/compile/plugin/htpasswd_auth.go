package plugin

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

func htpasswdAuth() Plugin {
	return Plugin{
		Name: "htpasswd-auth",
		Text: `Requires HTTP Basic authentication as one of a list of users with hashed passwords, as nginx's auth_basic does.
Other requests get 401. The users are not consumers; basic-auth is for those. APISIX has no such plugin.

A data plane remembers a correct password for an hour, or until its hash changes. It
computes hashes on at most a quarter of its CPUs, or one. A request gets 503 if 128 others wait for a hash of the
same configuration, or after waiting for 10 seconds; remembered passwords never wait.` + needsAgent,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      htpasswd-auth:
        realm: Staff only
        users:
          - {username: myName, hash: "$apr1$r31.....$HqJZimcKQFAMYayBlzkrA/"}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Position:    accessAt(80),
		Inspects:    always("http_authorization"),
		Environment: Environment{Needed: "users"},
		Phase:       Restricting,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"users": {"type": "array", "minItems": 1, "maxItems": 1000, "description": "The lines of an htpasswd file.", "items": {
					"type": "object",
					"properties": {
						"username": {"type": "string", "maxLength": 255, "pattern": "^[^:\\x00-\\x1f\\x7f]+$", "description": "The user's name."},
						"hash": {"type": "string", "x-secret": true, "description": "The hash of the password: bcrypt with a cost of at most 14, or apr1."}
					},
					"required": ["username", "hash"]
				}},
				"realm": {"type": "string", "default": "Restricted", "maxLength": 256, "pattern": "^[^\"\\\\\\x00-\\x1f\\x7f]*$", "description": "The realm in the WWW-Authenticate header."},
				"hide_credentials": {"type": "boolean", "default": true, "description": "Whether the Authorization header is removed before the request goes upstream."}
			},
			"required": ["users"]
		}`),
		Check: checkHtpasswd,
		Compile: func(out *Output, config Config) {
			if out.rewrites([]string{"http_authorization"}) {
				out.conflict = problemAt("", resource.CodeConflict, "would check the Authorization header of proxy-rewrite instead of the client's", "leave the header out of proxy-rewrite: this plugin removes it by default")
				return
			}
			out.PrivateHeaders = append(out.PrivateHeaders, wire.UserHeader)
			fields := config.withDefaults()
			if out.rules == nil || out.rules.current.Owner == "" { // an owner's rule hides the header from later plugins too
				delete(fields, "hide_credentials")
			}
			out.call("htpasswd-auth", fields, failClosed)
		},
	}
}

// passwordHash matches bcrypt with a cost from 4 to 14, which takes about a second, and apr1.
var passwordHash = regexp.MustCompile(`^(?:\$2[aby]\$(?:0[4-9]|1[0-4])\$[./0-9A-Za-z]{53}|\$apr1\$[!-#%-~]{1,8}\$[./0-9A-Za-z]{22})$`)

func checkHtpasswd(config Config) resource.Problems {
	var c struct {
		Users []struct{ Username, Hash string }
	}
	config.decode(&c)
	var problems resource.Problems
	seen := map[string]bool{}
	for i, u := range c.Users {
		if seen[u.Username] {
			problems = append(problems, problemAt(fmt.Sprintf("users[%d].username", i), resource.CodeConflict, "the user is listed twice", "remove one entry")...)
		}
		seen[u.Username] = true
		if !passwordHash.MatchString(u.Hash) && !resource.IsSecretRef(u.Hash) {
			problems = append(problems, problemAt(fmt.Sprintf("users[%d].hash", i), resource.CodeUnsupported, "is neither bcrypt with a cost of at most 14 nor apr1", "create it with htpasswd -nB")...)
		}
	}
	return problems
}

// rewrites reports whether the proxy-rewrite for the same requests changes one of the variables from Plugin.inspected.
func (o *Output) rewrites(variables []string) bool {
	return slices.ContainsFunc(o.configs, func(c Configured) bool {
		return c.Name == "proxy-rewrite" && slices.ContainsFunc(o.set.Sets(c), func(set string) bool {
			return slices.Contains(variables, set) || (strings.HasPrefix(set, "http_") && slices.Contains(variables, "http_"))
		})
	})
}
