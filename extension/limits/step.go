package limits

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"math"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/wire"
)

const (
	// maxDelay is the longest that limit-req holds a request. Envoy waits wire.MaxCallTime for all steps.
	maxDelay = 25 * time.Second
	// warnInterval is the time between warnings of one limit.
	warnInterval = 10 * time.Second
)

// store keeps the counters of one limit.
type store interface {
	take(context.Context, key) (verdict, error)
	Close() error
}

// key names a caller's counter. It is a hash: what tells callers apart may be long, or a secret.
type key struct {
	*wire.LimitCounter
	hash [16]byte
}

type verdict struct {
	passed    bool
	remaining int64
	// wait is the time until the window ends, or with limit-req until it is the request's turn.
	wait time.Duration
	// release, if set, is for the request's end.
	release func()
}

// limit is the step of one configuration.
type limit struct {
	wire.Limit
	store
	all        *limits
	plugin, id string
	warned     atomic.Int64 // in warnIntervals since 1970
}

// Request implements extension.Step.
func (l *limit) Request(ctx context.Context, r *extension.Request) *extension.Response {
	if l.OfRoute && l.all.ownerOf(l.plugin, r) != "" {
		return nil
	}
	lowest, size := verdict{passed: true, remaining: math.MaxInt64}, int64(0)
	for i := 0; i < len(l.Counters) && lowest.passed; i++ {
		v, err := l.take(ctx, l.keyOf(&l.Counters[i], r))
		if v.release != nil {
			r.OnDone(v.release)
		}
		if err != nil {
			return l.failed(err)
		}
		if !v.passed || v.remaining < lowest.remaining {
			lowest, size = v, l.Counters[i].Count
		}
	}
	if l.ShowQuota {
		r.OnResponse(func(resp *extension.Response) { showQuota(resp.Header, size, lowest) })
	}
	if !lowest.passed {
		l.record("refused")
		return l.refusal()
	}
	l.record("passed")
	if l.plugin == limitReq && !l.NoDelay && lowest.wait > 0 {
		turn, cancel := context.WithTimeout(ctx, min(lowest.wait, maxDelay))
		defer cancel()
		<-turn.Done()
	}
	return nil
}

func (l *limit) refusal() *extension.Response {
	switch {
	case l.RejectedText != "":
		return extension.JSON(l.RejectedCode, "error_msg", l.RejectedText)
	case l.plugin == limitCount && l.Policy == wire.PolicyLocal:
		return extension.Text(l.RejectedCode, "local_rate_limited") // as the data planes' own filters say
	}
	return extension.Text(l.RejectedCode, "")
}

func (l *limit) keyOf(c *wire.LimitCounter, r *extension.Request) key {
	text := make([]byte, 0, 128)
	add := func(s string) { text = append(binary.AppendUvarint(text, uint64(len(s))), s...) }
	add(l.plugin)
	add(c.Name)
	text = binary.AppendVarint(text, c.Window)
	found := len(c.By) == 0
	for _, name := range c.By {
		value := r.Key(name)
		add(value)
		found = found || value != ""
	}
	if !found {
		add(r.Var("remote_addr"))
	}
	sum := sha256.Sum256(text)
	return key{c, [16]byte(sum[:])}
}

// showQuota tells a limit, unless the response tells one of which less remains.
func showQuota(h http.Header, size int64, v verdict) {
	if other, err := strconv.ParseInt(h.Get("X-Ratelimit-Remaining"), 10, 64); err == nil && other <= v.remaining {
		return
	}
	h.Set("X-Ratelimit-Limit", strconv.FormatInt(size, 10))
	h.Set("X-Ratelimit-Remaining", strconv.FormatInt(v.remaining, 10))
	h.Set("X-Ratelimit-Reset", strconv.Itoa(int(math.Ceil(v.wait.Seconds()))))
}

func (l *limit) failed(err error) *extension.Response {
	l.record("failed")
	if now := time.Now().UnixNano() / int64(warnInterval); l.warned.Swap(now) != now {
		l.all.host.Logger.Warn("cannot count in Redis", "plugin", l.plugin, "object", l.id, "allow_degradation", l.Degrade, "error", err)
	}
	if l.Degrade {
		return nil
	}
	return extension.JSON(http.StatusInternalServerError, "error_msg", "failed to limit count")
}

func (l *limit) record(result string) {
	l.all.requests.WithLabelValues(l.plugin, l.Policy, result).Inc()
}
