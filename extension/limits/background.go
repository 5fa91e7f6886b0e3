package limits

import "context"

// maxBackground bounds the calls to Redis for which no request waits.
const maxBackground = 1024

// background holds a token for each such call.
type background chan struct{}

// do starts f, which must end by itself. While there is no room, and after run, the caller waits for it.
func (b background) do(f func()) {
	select {
	case b <- struct{}{}:
		go func() {
			defer func() { <-b }()
			f()
		}()
	default:
		f()
	}
}

// run returns when ctx and all calls have ended.
func (b background) run(ctx context.Context) {
	<-ctx.Done()
	for range cap(b) {
		b <- struct{}{}
	}
}
