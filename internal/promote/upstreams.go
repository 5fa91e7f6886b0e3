package promote

import (
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/resource"
)

// LackedUpstreams returns the source's shared upstreams that a plan uses and the target lacks, without what belongs to the
// source's environment. The problems name the fields that they need before they can be given.
func (r Request) LackedUpstreams(p Plan) (Objects, resource.Problems) {
	lacked := Objects{}
	var problems resource.Problems
	for _, put := range p.Puts {
		for _, ref := range resource.References(put) {
			if key := ref.To; r.Source[key].GetUpstream() != nil && p.After[key] == nil && lacked[key] == nil && !r.exists(key) {
				l := &localizer{}
				lacked[key] = proto.CloneOf(r.Source[key])
				l.upstream("", lacked[key].GetUpstream(), nil, nil)
				for _, path := range l.missing {
					problems = append(problems, missing(key, path[len("."):]))
				}
			}
		}
	}
	return lacked, problems
}
