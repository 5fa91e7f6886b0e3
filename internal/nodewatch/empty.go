package nodewatch

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/discovery"
)

// emptyPolls is how many empty lists in a row are believed of a registry without an index. One that has restarted
// between two polls shows no other sign, and its instances get the time of the further polls to register again.
const emptyPolls = 3

// doubt is a sign of trouble: a reason why an empty list may not mean that the instances are gone. It ends a sentence.
type doubt string

const (
	doubtStart    doubt = "it has listed none since this data plane began to ask"
	doubtFailure  doubt = "a request to it has failed"
	doubtIndex    doubt = "its index did not rise, as after a loss of data or of the token's rights"
	doubtFiltered doubt = "the token's rights hide instances"
	doubtToken    doubt = "the token sees no instance of other services either"
)

// evidence is what a running query has seen since its last list with nodes.
type evidence struct {
	consul bool
	// listed is the last outcome with nodes.
	listed outcome
	// doubt is the first since then. It stays, because a later change can raise the index of a Consul that has lost data.
	doubt doubt
	// empty counts the rounds without an instance.
	empty int
	// tokenSees is set once Consul's token has seen an instance of another service.
	tokenSees bool
}

func newEvidence(registryType string) *evidence {
	return &evidence{consul: registryType == discovery.Consul, doubt: doubtStart}
}

// add takes the outcomes of the requests that a query has made in one go. Only the last can have instances.
func (e *evidence) add(round []outcome) {
	last := round[len(round)-1]
	if len(last.Nodes) > 0 {
		*e = evidence{consul: e.consul, listed: last}
		return
	}
	e.empty++
	if last.Instances > 0 {
		e.empty = 0
	}
	if e.doubt == "" {
		e.doubt = e.doubtIn(round)
	}
}

// doubtIn goes by the server that listed the nodes, since another may never have had them, or have other indexes. A
// failure of that server counts even if only another query has met it.
func (e *evidence) doubtIn(round []outcome) doubt {
	i := slices.IndexFunc(round, func(o outcome) bool { return o.server == e.listed.server })
	switch {
	case i < 0 || round[i].failures != e.listed.failures || slices.ContainsFunc(round, func(o outcome) bool { return o.err != nil }):
		return doubtFailure
	case e.empty == 0 || !e.consul:
		return ""
	case slices.ContainsFunc(round, func(o outcome) bool { return o.Filtered }):
		return doubtFiltered
	case round[i].Version <= e.listed.Version:
		return doubtIndex
	}
	return ""
}

// needsTokenCheck reports whether the verdict on an empty list depends on what Consul's token sees.
func (e *evidence) needsTokenCheck() bool { return e.consul && e.doubt == "" && !e.tokenSees }

func (e *evidence) addTokenCheck(sees bool, err error) {
	switch {
	case err != nil:
		e.doubt = doubtFailure
	case !sees:
		e.doubt = doubtToken
	default:
		e.tokenSees = true
	}
}

func (e *evidence) verdict() verdict {
	switch {
	case e.doubt != "":
		return verdict{doubt: e.doubt}
	case e.tokenSees || e.empty >= emptyPolls:
		return verdict{believed: true}
	}
	return verdict{pending: true}
}

// verdict says what to make of an empty list. At most one field is set.
type verdict struct {
	believed bool
	// pending is set if further empty lists will be believed.
	pending bool
	doubt   doubt
}

// problem returns what the status says about the service.
func (v verdict) problem(keepsNodes bool) error {
	switch {
	case v.believed:
		return errRemoved
	case !keepsNodes:
		return errNoInstance
	case v.pending:
		return errPolling
	case v.doubt != "":
		return fmt.Errorf("%w, because %s", errNodesKept, v.doubt)
	}
	return errNodesKept
}
