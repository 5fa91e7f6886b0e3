package failover

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"
)

// levelCacheAge is how long a server's answer is reused. It is shorter than a restart with another release.
const levelCacheAge = 250 * time.Millisecond

type levelCacheKey struct{}

// levelCache has the last answer of one server.
type levelCache struct {
	mu      sync.Mutex
	server  *grpc.ClientConn
	asked   time.Time
	release release
}

// WithLevelCache returns a context in which transactions that follow each other closely ask a server for its level only once.
func WithLevelCache(ctx context.Context) context.Context {
	return context.WithValue(ctx, levelCacheKey{}, &levelCache{})
}

// recentServerOf is serverOf with the context's cache. That applies only to a connection to one server.
func recentServerOf(ctx context.Context, conn grpc.ClientConnInterface) (release, error) {
	cache, _ := ctx.Value(levelCacheKey{}).(*levelCache)
	server, _ := conn.(*grpc.ClientConn)
	if cache == nil || server == nil {
		return serverOf(ctx, conn)
	}
	now := time.Now()
	cache.mu.Lock()
	known, fresh := cache.release, cache.server == server && now.Sub(cache.asked) < levelCacheAge
	cache.mu.Unlock()
	if fresh {
		return known, nil
	}
	answer, err := serverOf(ctx, conn)
	if err == nil {
		cache.mu.Lock()
		defer cache.mu.Unlock()
		cache.server, cache.asked, cache.release = server, now, answer
	}
	return answer, err
}
