package limits

import (
	"context"
	"crypto/rand"
	_ "embed" // the script
	"encoding/hex"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/wire"
)

//go:embed counters.lua
var countersScript string

// redisStore asks Redis for each request.
type redisStore struct {
	client         *redisClient
	script         *redis.Script
	plugin, prefix string
	config         *wire.Limit
	ends           background
}

func (cs *redisClients) store(h *extension.Host, plugin string, config *wire.Limit, ends background) *redisStore {
	s := &redisStore{script: redis.NewScript(countersScript), plugin: plugin, prefix: "muster:" + h.Group + ":" + plugin + ":", config: config, ends: ends}
	s.client = cs.use(h, config.Policy, config.Redis)
	return s
}

func (s *redisStore) name(k key) []string {
	return []string{s.prefix + k.Name + ":" + hex.EncodeToString(k.hash[:])}
}

// bound limits a call. It does not end with the request: a client that leaves is no fault of Redis.
func (s *redisStore) bound(ctx context.Context) (context.Context, context.CancelFunc) {
	r := &s.config.Redis
	return context.WithTimeout(context.WithoutCancel(ctx), milliseconds(max(r.ConnectTimeout, r.ReadTimeout)))
}

func (s *redisStore) take(ctx context.Context, k key) (verdict, error) {
	ctx, cancel := s.bound(ctx)
	defer cancel()
	c, name := s.config, s.name(k)
	switch s.plugin {
	case limitCount:
		return s.count(ctx, name, s.window(k, 0, 1)...)
	case limitReq:
		return s.count(ctx, name, limitReq, c.Rate, c.Burst)
	}
	request := "r" + rand.Text()
	v, err := s.count(ctx, name, limitConn, c.Conn+int64(c.Burst), c.KeyTTL*1000, request)
	if v.passed || err != nil { // after an error Redis may have counted it
		s.client.hold() // the request may outlast the configuration
		end := func() {
			ctx, cancel := s.bound(ctx)
			defer cancel()
			// If this fails, key_ttl ends the request.
			_ = s.client.call(ctx, func() error { return s.client.ZRem(ctx, name[0], request).Err() })
			_ = s.client.release()
		}
		// The embedded gateway sends the end of a response only after this.
		v.release = func() { s.ends.do(end) }
	}
	return v, err
}

// count runs the script.
func (s *redisStore) count(ctx context.Context, name []string, args ...any) (v verdict, err error) {
	err = s.client.call(ctx, func() error {
		v, err = verdictOf(s.script.Run(ctx, s.client, name, withTime(args)...))
		return err
	})
	return v, err
}

// withTime completes the script's arguments.
func withTime(args []any) []any { return append(args, time.Now().UnixMilli()) }

func (s *redisStore) slides() bool { return s.config.WindowType == "sliding" }

// window returns the script's arguments for limit-count.
func (s *redisStore) window(k key, passed, asked int64) []any {
	return []any{limitCount, k.Count, k.Window * 1000, s.slides(), passed, asked}
}

func verdictOf(cmd *redis.Cmd) (verdict, error) {
	n, err := cmd.Int64Slice()
	if err != nil {
		return verdict{}, err
	}
	if len(n) != 3 {
		return verdict{}, fmt.Errorf("the response has %d numbers, not 3", len(n))
	}
	return verdict{passed: n[0] == 1, remaining: n[1], wait: milliseconds(n[2])}, nil
}

func (s *redisStore) Close() error { return s.client.release() }
