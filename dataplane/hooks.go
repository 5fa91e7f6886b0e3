package dataplane

import "time"

// Hooks are called on events of a client. Each may be nil. They are called from
// the client's goroutines, one at a time, and must not block.
type Hooks struct {
	// CacheLoaded is called once, before the first connection, when Run has applied the configuration in
	// Config.CacheDir or goes on without one. Client.State then shows the result.
	CacheLoaded func()
	// Connected is called when a server has answered on a new stream, and Disconnected when
	// that stream has ended, also at the end of Run.
	Connected    func(server string)
	Disconnected func(server string, err error)
	// Unreachable is called when a server could not be reached, or ended a stream
	// without an answer.
	Unreachable func(server string, err error)
	// Received is called for each response.
	Received func(Received)
	// Applied is called after the handler has answered an update, when Client.State and Client.Status
	// show the result.
	Applied func(Applied)
	// Acknowledged is called for each ACK and NACK sent.
	Acknowledged func(Acknowledged)
	// CacheWritten is called after each attempt to write the last known good configuration.
	CacheWritten func(CacheWritten)
	// FallbackStoreRead is called after each read of the fallback store, and
	// FallbackStoreWritten after each attempt to write to it or periodic check of it, from other
	// goroutines and possibly at the same time as other hooks.
	FallbackStoreRead    func(FallbackStoreRead)
	FallbackStoreWritten func(FallbackStoreWritten)
}

// Received describes a response of the upstream.
type Received struct {
	TypeURL string
	// Resources and Removed count the resources in the response; Bytes is the size
	// of the message.
	Resources, Removed, Bytes int
}

// Applied describes a call of the handler.
type Applied struct {
	Epoch, Revision uint64
	Whole, Cached   bool
	// Upserted and Removed count resources of all types.
	Upserted, Removed int
	Took              time.Duration
	// Err is the handler's error.
	Err error
}

// Acknowledged describes an ACK, or with Err a NACK.
type Acknowledged struct {
	TypeURL string
	Err     error
}

// CacheWritten describes a write to disk.
type CacheWritten struct {
	// Bytes is the number of bytes written; Full reports a whole snapshot instead of an
	// appended change.
	Bytes int
	Full  bool
	Took  time.Duration
	Err   error
}

// FallbackStoreRead describes a read of the fallback store.
type FallbackStoreRead struct {
	// Found reports whether there was a newer configuration than the one in service; Epoch and
	// Revision are its version.
	Found           bool
	Epoch, Revision uint64
	Took            time.Duration
	Err             error
}

// FallbackStoreWritten describes a write to the fallback store.
type FallbackStoreWritten struct {
	Epoch, Revision uint64
	// There reports whether the store already had the version or a newer one.
	There bool
	// Refused counts the invalid objects of this version or newer that were found.
	Refused int
	// Bytes is the size of the written object.
	Bytes int
	Took  time.Duration
	Err   error
}

func (h *Hooks) fallbackStoreRead(r FallbackStoreRead) {
	if h.FallbackStoreRead != nil {
		h.FallbackStoreRead(r)
	}
}

func (h *Hooks) fallbackStoreWritten(w FallbackStoreWritten) {
	if h.FallbackStoreWritten != nil {
		h.FallbackStoreWritten(w)
	}
}

func (h *Hooks) connected(server string) {
	if h.Connected != nil {
		h.Connected(server)
	}
}

func (h *Hooks) disconnected(server string, err error) {
	if h.Disconnected != nil {
		h.Disconnected(server, err)
	}
}

func (h *Hooks) unreachable(server string, err error) {
	if h.Unreachable != nil {
		h.Unreachable(server, err)
	}
}

func (h *Hooks) received(r Received) {
	if h.Received != nil {
		h.Received(r)
	}
}

func (h *Hooks) applied(a Applied) {
	if h.Applied != nil {
		h.Applied(a)
	}
}

func (h *Hooks) acknowledged(a Acknowledged) {
	if h.Acknowledged != nil {
		h.Acknowledged(a)
	}
}

func (h *Hooks) cacheWritten(w CacheWritten) {
	if h.CacheWritten != nil {
		h.CacheWritten(w)
	}
}
