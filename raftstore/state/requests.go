package state

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Limits of the remembered requests. The oldest are forgotten first. The limits are part of the
// state machine: they must be the same on every server.
const (
	MaxRequestID     = 256
	maxRequests      = 8192
	maxRequestsBytes = 8 << 20
)

// requests remembers the answers to the latest successful commands that
// carried a request_id.
type requests struct {
	byKey *radix.Tree[*remembered]
	bySeq *radix.Tree[*remembered]
	next  uint64
	bytes int
}

type remembered struct {
	seq    uint64
	key    string
	result []byte // encoded: decoded it would take many times the bytes that are counted
	bytes  int
}

func newRequests() requests {
	return requests{byKey: radix.New[*remembered](), bySeq: radix.New[*remembered]()}
}

// requestKey scopes a request id to the group, the verb and the author, so that two callers with
// the same id never see each other's answer. It is empty for a command without a request id.
func requestKey(cmd *musterv1.Command) (string, error) {
	id := cmd.GetRequestId()
	if id == "" {
		return "", nil
	}
	if len(id) > MaxRequestID || strings.Contains(id, "\x00") {
		return "", &InvalidError{"request_id", fmt.Sprintf("is longer than %d bytes or contains a NUL", MaxRequestID)}
	}
	var verb, group string
	switch c := cmd.GetCommand().(type) {
	case *musterv1.Command_CreateGroup:
		verb, group = "create", c.CreateGroup.GetId()
		if group == "" {
			group = c.CreateGroup.GetName()
		}
	case *musterv1.Command_UpdateGroup:
		verb, group = "update", c.UpdateGroup.GetId()
	case *musterv1.Command_ChangeGroup:
		verb, group = "update", c.ChangeGroup.GetGroup().GetId()
	case *musterv1.Command_SetQuota:
		verb, group = "set_quota", c.SetQuota.GetGroup()
	case *musterv1.Command_DeleteGroup:
		verb, group = "delete", c.DeleteGroup.GetId()
	case *musterv1.Command_Commit:
		verb, group = "commit", c.Commit.GetGroup()
	case *musterv1.Command_RaiseEpoch:
		verb = "raise_epoch"
	case *musterv1.Command_ChangeApiKeys:
		verb = "change_api_keys"
	case *musterv1.Command_AddAudit:
		verb = "add_audit"
	}
	if strings.Contains(group, "\x00") {
		return "", &InvalidError{"group", "contains a NUL"}
	}
	// The author comes last: it is the only part that may hold a NUL.
	return strings.Join([]string{group, verb, id, cmd.GetAuthor()}, "\x00"), nil
}

// Replay returns the remembered answer to a command with a known request_id; false if there is
// none. Callers that validate commands must ask first: the group may have changed since the
// first attempt.
func (s *State) Replay(cmd *musterv1.Command) (Result, bool) {
	key, err := requestKey(cmd)
	if err != nil {
		return Result{}, false
	}
	first, known := s.requests.get(key)
	first.Replayed = known
	return first, known
}

func (r requests) get(key string) (Result, bool) {
	if key == "" {
		return Result{}, false
	}
	if m, found := r.byKey.Get([]byte(key)); found {
		result, _ := decodeResult(m.result) // remember has encoded it
		return result, true
	}
	return Result{}, false
}

func (r requests) remember(key string, result Result) requests {
	m := &remembered{seq: r.next, key: key, result: encodeResult(result), bytes: len(key) + proto.Size(result.Group) + proto.Size(result.Commit)}
	byKey, bySeq := r.byKey.Txn(), r.bySeq.Txn()
	byKey.Insert([]byte(key), m)
	bySeq.Insert(sequenceKey(m.seq), m)
	bytes, count := r.bytes+m.bytes, r.byKey.Len()+1
	for ; count > 1 && (count > maxRequests || bytes > maxRequestsBytes); count-- {
		k, oldest, _ := bySeq.Root().Minimum()
		bySeq.Delete(k)
		byKey.Delete([]byte(oldest.key))
		bytes -= oldest.bytes
	}
	return requests{byKey.Commit(), bySeq.Commit(), r.next + 1, bytes}
}

// forget drops the requests of a deleted group: a new one with the id is another group.
func (r requests) forget(group string) requests {
	byKey, bySeq, bytes := r.byKey.Txn(), r.bySeq.Txn(), r.bytes
	r.byKey.Root().WalkPrefix([]byte(group+"\x00"), func(key []byte, m *remembered) bool {
		byKey.Delete(key)
		bySeq.Delete(sequenceKey(m.seq))
		bytes -= m.bytes
		return false
	})
	return requests{byKey.Commit(), bySeq.Commit(), r.next, bytes}
}

func sequenceKey(seq uint64) []byte { return binary.BigEndian.AppendUint64(nil, seq) }

// encodeResult encodes a remembered answer: whether it is a CommitResponse or a Group, the former with its
// length, and the group.
func encodeResult(r Result) []byte {
	if r.Commit == nil && r.Group == nil {
		return []byte{'-'}
	}
	kind := byte('g')
	if r.Commit != nil {
		kind = 'c'
	}
	// Marshalling cannot fail: the messages came through the log.
	body, _ := marshal.Marshal(r.Commit)
	group, _ := marshal.Marshal(r.Group)
	return slices.Concat(binary.AppendUvarint([]byte{kind}, uint64(len(body))), body, group)
}

func decodeResult(data []byte) (Result, error) {
	bad := errors.New("contains a request whose response cannot be decoded")
	if len(data) == 0 {
		return Result{}, bad
	}
	if data[0] == '-' && len(data) == 1 {
		return Result{}, nil
	}
	size, n := binary.Uvarint(data[1:])
	if n <= 0 || uint64(len(data)-1-n) < size {
		return Result{}, bad
	}
	body, group := data[1+n:1+n+int(size)], data[1+n+int(size):]
	result := Result{Group: &musterv1.Group{}}
	if err := proto.Unmarshal(group, result.Group); err != nil {
		return Result{}, bad
	}
	switch data[0] {
	case 'c':
		result.Commit = &musterv1.CommitResponse{}
		if err := proto.Unmarshal(body, result.Commit); err != nil {
			return Result{}, bad
		}
	case 'g':
	default:
		return Result{}, bad
	}
	return result, nil
}
