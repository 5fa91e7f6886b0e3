package supervisor

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// callee is an external service that Envoy calls itself.
type callee struct{ kind, address string }

// outcomes counts the calls to each callee.
type outcomes map[callee]struct{ failed, succeeded uint64 }

// signingKeys stands for the key sets of all providers: Envoy does not count fetches by provider.
func signingKeys() callee { return callee{openid.Plugin, "keys"} }

var (
	errCall = errors.New("calls fail to connect, time out, or get a status of 500 or above")
	errKeys = errors.New("a provider is unavailable or does not return a key set; Envoy's log has the URL")
)

// add adds a counter, if it is one of two names.
func (o outcomes) add(to callee, name, value, failed, succeeded string) {
	n, _ := strconv.ParseUint(value, 10, 64)
	counts := o[to]
	switch {
	case strings.HasSuffix(name, failed):
		counts.failed += n
	case strings.HasSuffix(name, succeeded):
		counts.succeeded += n
	}
	o[to] = counts
}

// addNode adds a line of /clusters, if its cluster is that of a plugin's URL.
func (o outcomes) addNode(cluster string, line []byte) {
	if origin, found := wire.CutCallout(cluster); found {
		at := bytes.LastIndex(line, []byte("::"))
		o.add(callee{"envoy-call", origin}, string(line[:max(at, 0)]), string(bytes.TrimPrefix(line[max(at, 0):], []byte("::"))), "::rq_error", "::rq_success")
	}
}

// keysPauseFactor is ten times clustersPauseFactor, because reading the fetches of key sets causes a flush as well.
const keysPauseFactor = 500

// addKeyFetches adds the fetches of key sets, which can also fail with a status below 500. Until the next reading is
// due, it repeats those of before.
func (s *Supervisor) addKeyFetches(ctx context.Context, to, before outcomes) error {
	if snap, _ := s.cfg.Served(); snap != nil {
		s.keySets.update(snap, wire.ExtensionConfigType, func(r *snapshot.Resource) (struct{}, bool) { return struct{}{}, compile.FetchesKeys(r.Body) })
		if len(s.keySets.found) == 0 {
			return nil
		}
	}
	began := time.Now()
	if began.Before(s.keysDue) {
		if last, found := before[signingKeys()]; found {
			to[signingKeys()] = last
		}
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, clustersTimeout)
	defer cancel()
	body, err := s.stats(ctx, "Counters", `^http\..*\.jwt_authn\.jwks_fetch_`)
	if s.cfg.FlushOnAdmin && err == nil {
		s.keysDue = began.Add(min(max(flushInterval, keysPauseFactor*time.Since(began)), maxClustersPause))
	}
	for line := range strings.Lines(body) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		to.add(signingKeys(), name, value, "_failed", "_success")
	}
	return err
}

// reportSince reports the calls that were made since before, and updates o for the next time. Successes
// that came together with failures are reported next time, unless more calls fail.
func (o outcomes) reportSince(before outcomes, report func(kind, address string, err error)) {
	for to, now := range o {
		last := before[to]
		switch {
		case now.failed > last.failed:
			cause := errCall
			if to == signingKeys() {
				cause = errKeys
			}
			report(to.kind, to.address, cause)
			now.succeeded = min(now.succeeded, last.succeeded)
			o[to] = now
		case now.succeeded != last.succeeded && now.succeeded > 0: // a new Envoy or address starts at 0
			report(to.kind, to.address, nil)
		}
	}
	for to := range before {
		if _, used := o[to]; !used {
			report(to.kind, to.address, nil)
		}
	}
}
