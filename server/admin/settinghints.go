package admin

// The hints here name the setting of the servers that a write lacks. A server cannot tell whether muster dev runs it, so
// each has the flag of that command too.

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/discovery"
	"github.com/musterhq/muster/server/secrets"
)

const (
	trialHint = "; in a trial, add the flag and restart: muster dev "
	// maxHintedVariables bounds the variables that a hint names.
	maxHintedVariables = 30
)

// variableRef matches the references to variables whose names need no quoting in a shell.
var variableRef = regexp.MustCompile(`^\$(?:env|ENV)://(\w+)$`)

// managerHint says how to give a group a secret manager. For env it names all variables among the failed references, so that
// one restart is enough.
func managerHint(manager string, failed map[string]error) string {
	hint := "an admin lists it in the servers' secrets_file (" + manual.URL("docs/operate/secrets.md") + ")" + trialHint
	if manager != "env" {
		return hint + "--secrets-file FILE"
	}
	var variables []string
	for ref, err := range failed {
		if m := variableRef.FindStringSubmatch(ref); m != nil && errors.Is(err, secrets.ErrNoManager) {
			variables = append(variables, m[1])
		}
	}
	if len(variables) == 0 || len(variables) > maxHintedVariables {
		return hint + "--secret-variables 'PREFIX_*'"
	}
	slices.Sort(variables)
	return hint + "--secret-variables " + strings.Join(slices.Compact(variables), ",")
}

// hostHint says how to let the servers read an object's discovery document. It is empty if they may, or if the object has
// none. The host of a URL that is a secret is not named.
func (s *Service) hostHint(v state.View, e *state.Entry) string {
	document := openid.DocumentURL(e.Resource)
	at := openid.Address(document, v.Secret)
	if at == "" || discovery.Hosts(s.cfg.DiscoveryHosts).Allows(at) {
		return ""
	}
	host := "HOST"
	if at == document {
		host = openid.HostEntry(at)
	}
	return "an admin adds " + host + " to the servers' discovery_hosts" + trialHint + "--discovery-hosts " + host
}

// addHostHints completes the problems of objects that lack an endpoint because their discovery document may not be read.
func (s *Service) addHostHints(v state.View, problems resource.Problems) {
	for i, p := range problems {
		e, found := v.Get(p.Object)
		if !found || p.Code != resource.CodeRequired || !strings.HasSuffix(p.Path, "_endpoint") {
			continue
		}
		if hint := s.hostHint(v, e); hint != "" {
			problems[i].Hint = "copy it from there; or " + hint
		}
	}
}
