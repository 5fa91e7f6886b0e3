package agent

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	extprocv3 "github.com/envoyproxy/go-control-plane/envoy/service/ext_proc/v3"
	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/wire"
)

const (
	// streamWindow is how much of a message gRPC takes before anybody reads it.
	streamWindow = 2 << 20
	// envelope bounds what a message has beside a body.
	envelope = 1 << 10
	// The agent's memory divided by these is for the bodies that calls hold, and for the windows of calls that wait. A body
	// exists three times while it is received, so it takes a quarter, as in a gateway.
	heldDivisor, waitingDivisor = 12, 8
	// maxWait is how long a body waits for room.
	maxWait = 10 * time.Second
)

var errNoRoom = errors.New("other large bodies are using the agent's memory")

// bodyRoom bounds the bytes of the large bodies that calls hold. It is safe for concurrent use.
type bodyRoom struct{ bytes, waiting *semaphore.Weighted }

func newBodyRoom(memory int64) bodyRoom {
	return bodyRoom{semaphore.NewWeighted(memory / heldDivisor), semaphore.NewWeighted(max(1, memory/waitingDivisor/streamWindow))}
}

// take waits for room for n bytes, which the caller must release. It gives errNoRoom if the queue is full or too slow.
func (r bodyRoom) take(ctx context.Context, n int64) error {
	if r.bytes.TryAcquire(n) {
		return nil
	}
	if !r.waiting.TryAcquire(1) {
		return errNoRoom
	}
	defer r.waiting.Release(1)
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	if r.bytes.Acquire(ctx, n) != nil {
		return errNoRoom
	}
	return nil
}

// messageReader is the part of gRPC's transport stream that reads the prefix of a message apart from its content. gRPC does not
// promise these methods, so TestServer_LargeBodies guards an upgrade.
type messageReader interface {
	ReadMessageHeader(prefix []byte) error
	Read(n int) (mem.BufferSlice, error)
}

// receiveLarge is Recv for a message that may have a large body. Envoy sends that when it has all of it, and the prefix
// tells its length. So a body takes room by its real length, and a slow client takes none.
func (c *call) receiveLarge() (*extprocv3.ProcessingRequest, error) {
	reader, ok := grpc.ServerTransportStreamFromContext(c.stream.Context()).(messageReader)
	var prefix [5]byte // whether the message is compressed, and its length
	if !ok || reader.ReadMessageHeader(prefix[:]) != nil || prefix[0] != 0 {
		return nil, errEnded
	}
	c.startWork() // Envoy's timeout is running
	length := int64(binary.BigEndian.Uint32(prefix[1:]))
	if length > c.r.BodyLimit()+envelope {
		return nil, extension.ErrTooLarge
	}
	if length > wire.MaxBody+envelope {
		if err := c.room.take(c.stream.Context(), length); err != nil {
			c.overloaded = true
			return nil, err
		}
		c.held = length
	}
	data, err := reader.Read(int(length))
	if err != nil {
		return nil, errEnded
	}
	text := data.Materialize()
	data.Free()
	m := &extprocv3.ProcessingRequest{}
	return m, proto.Unmarshal(text, m)
}

// releaseBody frees the request's body, which Envoy has from here on. The call may last as long as the response.
func (c *call) releaseBody() {
	c.r.DropBody()
	if c.held > 0 {
		c.room.bytes.Release(c.held)
	}
}
