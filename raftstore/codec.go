package raftstore

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// MaxCommand bounds an encoded command, in bytes, before compression: 50,000 services
// with their routes take 30 MiB, and compressed a tenth of it.
const MaxCommand = 64 << 20

// A log entry is: magic (2 bytes), codec version, flags, type (2 bytes, big
// endian), CRC-32C over the rest and the bytes before it (4 bytes), then the
// protobuf Command, deflated when the flag says so.
const (
	codecVersion = 1
	headerSize   = 10
	compressFrom = 4 << 10
	largeCommit  = level.MaxCommitAtFirst
)

var codecMagic = [2]byte{'m', 'l'}

// The flags of an entry. A server that does not know an entry's type, version
// or one of its flags stops when flagRequired is set, and else skips it.
const (
	flagRequired = 1 << 0
	flagDeflate  = 1 << 1
	flagsKnown   = flagRequired | flagDeflate
)

// The types of entries are the field numbers of Command's oneof, and typeBatch, whose body
// is several entries, each after its length as a uvarint.
const (
	typeBatch       = 1
	typeCreateGroup = 10
	typeUpdateGroup = 11
	typeDeleteGroup = 12
	typeCommit      = 13
	typeRaiseEpoch  = 14
	typeChangeGroup = 15
	// A commit that needs level 2, at which servers of level 1 must stop: one with anything that
	// they lack, or too large for them to inflate.
	typeCommitLevel2 = 17
	// Servers of level 2 also write commits as 16 to 21, and as 32.
	typeCommitSettings  = 16
	typeCommitListeners = 21
	// A change of API keys: older servers must stop at it.
	typeChangeAPIKeys = 22
	// A change of how processes join: older servers must stop at it.
	typeChangeJoining = 23
	// Audit records: older servers skip them.
	typeAddAudit = 24
	// The quota of a group: older servers must stop at it.
	typeSetQuota = 25
	// A revocation of certificates: older servers must stop at it.
	typeRevokeCertificates = 28
	// A change of a group's managed_by: older servers must stop at it.
	typeClaimGroup          = 31
	typeCommitGatewayFields = 32
)

// NewestEntry is the newest type of log entry of level 2. Servers report it, because those of level 2
// recognize each other by it.
const NewestEntry = typeCommitGatewayFields

// commandType returns the type of a command's entry, or 0 if the command is not set. From level 3 on, each level
// has one type for all commands that need it. Its objects need none, because they come only after such an entry,
// except those of [level.OfOptOuts].
func commandType(cmd *musterv1.Command) uint16 {
	if l := commandLevel(cmd); l > level.Oldest {
		return min(l, level.Newest).Release().Entry
	}
	switch cmd.GetCommand().(type) {
	case *musterv1.Command_CreateGroup:
		return typeCreateGroup
	case *musterv1.Command_UpdateGroup:
		return typeUpdateGroup
	case *musterv1.Command_DeleteGroup:
		return typeDeleteGroup
	case *musterv1.Command_Commit:
		return typeCommit
	case *musterv1.Command_RaiseEpoch:
		return typeRaiseEpoch
	case *musterv1.Command_ChangeGroup:
		if slices.Contains(cmd.GetChangeGroup().GetFields(), "managed_by") {
			return typeClaimGroup
		}
		return typeChangeGroup
	case *musterv1.Command_ChangeApiKeys:
		return typeChangeAPIKeys
	case *musterv1.Command_ChangeJoining:
		return typeChangeJoining
	case *musterv1.Command_RevokeCertificates:
		return typeRevokeCertificates
	case *musterv1.Command_AddAudit:
		return typeAddAudit
	case *musterv1.Command_SetQuota:
		return typeSetQuota
	}
	return 0
}

// commandLevel returns the level that a command needs if that is 3 or higher, and otherwise a lower one.
func commandLevel(cmd *musterv1.Command) level.Level {
	created, commit, change := cmd.GetCreateGroup(), cmd.GetCommit(), cmd.GetChangeGroup()
	optOuts := level.First
	for _, c := range commit.GetChanges() {
		optOuts = max(optOuts, level.OfOptOuts(c.GetPut()))
	}
	return max(optOuts, level.Level(created.GetLevel()), level.Level(commit.GetLevel()), state.QuotaLevel(cmd.GetSetQuota().GetQuota())).
		With(level.GroupLevels, commit.GetLevel() != 0).
		With(level.MinDataPlanes, created.GetMinDataPlanes() > 0 || slices.Contains(change.GetFields(), state.FieldMinDataPlanes)).
		With(level.Rollouts, created.GetRollout() != "" || commit.GetRollout() != nil || slices.Contains(change.GetFields(), state.FieldRollout)).
		With(level.IdlePasses, commit.GetRollout().GetPlan().GetPassIdle() || commit.GetRollout().GetIdle()).
		With(level.Notifications, created.GetNotifications() != nil || slices.ContainsFunc(change.GetFields(), state.IsNotificationField)).
		With(level.DeletedSecrets, len(commit.GetDeletedSecrets()) > 0).
		With(level.KeptCertificates, len(commit.GetRollbackOverrides()) > 0).
		With(level.Owners, len(commit.GetRollbackKeeps())+len(cmd.GetChangeApiKeys().GetCreate().GetGrant().GetOwners()) > 0).
		With(level.GroupPreconditions, change.GetExpectedUpdatedAt() != nil).
		With(level.CARotation, cmd.GetChangeJoining().GetAuthority().GetVersion() != 0).
		With(level.Templates, created.GetTemplate() != "" || len(cmd.GetTemplateCopies()) > 0).
		With(level.ACME, cmd.GetChangeAcme() != nil).
		With(level.ClusterIDs, cmd.GetClusterId() != "").
		With(level.Readmissions, cmd.GetReadmit() != nil)
}

// isCommit reports whether a type is one of those for a commit that keeps the level.
func isCommit(typ uint16) bool {
	return typ == typeCommit || typ >= typeCommitSettings && typ <= typeCommitListeners || typ == typeCommitGatewayFields
}

// needsLevel2 reports whether a server of level 1 would misread a commit.
func needsLevel2(commit *musterv1.CommitCommand) bool {
	return len(commit.GetSecrets()) > 0 || slices.ContainsFunc(commit.GetChanges(), func(c *musterv1.Change) bool {
		return level.First.Lacks(c.GetPut()) != "" || c.GetDelete().GetKind() >= musterv1.Kind_KIND_SETTINGS
	})
}

var (
	// errSkip marks an entry that this version does not know and may skip.
	errSkip = errors.New("unknown ignorable entry")
	// errDamaged marks an entry with a wrong checksum or header.
	errDamaged = errors.New("entry is corrupt")

	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// encodeCommand returns the log entry of a command.
func encodeCommand(cmd *musterv1.Command) ([]byte, error) {
	typ := commandType(cmd)
	if typ == 0 {
		return nil, errors.New("raftstore: the command is not set")
	}
	body, err := proto.MarshalOptions{Deterministic: true}.Marshal(cmd)
	if err != nil {
		return nil, fmt.Errorf("encode command: %w", err)
	}
	if len(body) > MaxCommand {
		return nil, fmt.Errorf("%d bytes, the limit is %d: %w", len(body), MaxCommand, ErrTooLarge)
	}
	if typ == typeCommit && (len(body) > largeCommit || needsLevel2(cmd.GetCommit())) {
		typ = typeCommitLevel2
	}
	flags := byte(flagRequired)
	if typ == typeAddAudit {
		flags = 0
	}
	if len(body) >= compressFrom {
		if small := deflate(body); len(small) < len(body) {
			body, flags = small, flags|flagDeflate
		}
	}
	return sealEntry(codecVersion, flags, typ, body), nil
}

func sealEntry(version, flags byte, typ uint16, body []byte) []byte {
	out := make([]byte, headerSize, headerSize+len(body))
	out[0], out[1], out[2], out[3] = codecMagic[0], codecMagic[1], version, flags
	binary.BigEndian.PutUint16(out[4:], typ)
	out = append(out, body...)
	binary.BigEndian.PutUint32(out[6:], entrySum(out))
	return out
}

// isDeflated reports whether the body of a checked entry is compressed.
func isDeflated(entry []byte) bool { return entry[3]&flagDeflate != 0 }

func entrySum(entry []byte) uint32 {
	return crc32.Update(crc32.Checksum(entry[:6], castagnoli), castagnoli, entry[headerSize:])
}

// checkEntry checks an entry's header and checksum.
func checkEntry(entry []byte) error {
	switch {
	case len(entry) < headerSize:
		return fmt.Errorf("%d bytes: %w", len(entry), errDamaged)
	case entry[0] != codecMagic[0] || entry[1] != codecMagic[1]:
		return fmt.Errorf("missing magic number: %w", errDamaged)
	case binary.BigEndian.Uint32(entry[6:]) != entrySum(entry):
		return fmt.Errorf("checksum: %w", errDamaged)
	}
	return nil
}

// decodeCommand reads a log entry. The error is errDamaged, errSkip,
// ErrIncompatible or ErrPoison.
func decodeCommand(entry []byte) (*musterv1.Command, error) {
	if err := checkEntry(entry); err != nil {
		return nil, err
	}
	version, flags, typ := entry[2], entry[3], binary.BigEndian.Uint16(entry[4:])
	known := typ >= typeCreateGroup && typ <= typeSetQuota || typ == typeRevokeCertificates || typ == typeClaimGroup ||
		typ == typeCommitGatewayFields || level.OfEntry(typ) != 0
	if version != codecVersion || flags&^flagsKnown != 0 || !known {
		if flags&flagRequired == 0 {
			return nil, errSkip
		}
		return nil, fmt.Errorf("version %d, flags %#x, type %d: %w", version, flags, typ, ErrIncompatible)
	}
	body := entry[headerSize:]
	if isDeflated(entry) {
		var err error
		if body, err = inflate(body, MaxCommand); err != nil {
			return nil, fmt.Errorf("inflate: %w: %w", ErrPoison, err)
		}
	}
	cmd := &musterv1.Command{}
	if err := proto.Unmarshal(body, cmd); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrPoison, err)
	}
	if g := cmd.GetCreateGroup(); g != nil {
		state.DropAbove(level.OfEntry(typ), g)
	}
	// An older server passed newer fields on without acting on them.
	state.DropAbove(level.OfEntry(typ), &musterv1.Group{Quota: cmd.GetSetQuota().GetQuota()})
	if is := commandType(cmd); is != typ && (is != typeCommit || !isCommit(typ)) {
		return nil, fmt.Errorf("%w: the entry has type %d, but its command has type %d", ErrPoison, typ, commandType(cmd))
	}
	return cmd, nil
}

// encodeBatch puts several entries into one.
func encodeBatch(entries [][]byte) []byte {
	size := 0
	for _, e := range entries {
		size += binary.MaxVarintLen32 + len(e)
	}
	body := make([]byte, 0, size)
	for _, e := range entries {
		body = append(binary.AppendUvarint(body, uint64(len(e))), e...)
	}
	return sealEntry(codecVersion, flagRequired, typeBatch, body)
}

// splitBatch returns the entries inside an entry: itself, unless it is a batch
// that this version can read. The error is errDamaged.
func splitBatch(entry []byte) ([][]byte, error) {
	if len(entry) < headerSize || entry[2] != codecVersion || entry[3] != flagRequired || binary.BigEndian.Uint16(entry[4:]) != typeBatch {
		return [][]byte{entry}, nil
	}
	if err := checkEntry(entry); err != nil {
		return nil, err
	}
	var entries [][]byte
	for rest := entry[headerSize:]; len(rest) > 0; {
		size, n := binary.Uvarint(rest)
		if n <= 0 || size > uint64(len(rest)-n) {
			return nil, fmt.Errorf("batch: %w", errDamaged)
		}
		entries = append(entries, rest[n:n+int(size)])
		rest = rest[n+int(size):]
	}
	return entries, nil
}

func deflate(data []byte) []byte {
	var out bytes.Buffer
	// The level is valid and a bytes.Buffer does not fail.
	w, _ := flate.NewWriter(&out, flate.BestSpeed)
	_, _ = w.Write(data)
	_ = w.Close()
	return out.Bytes()
}

// inflate refuses what grows beyond a limit, in bytes.
func inflate(data []byte, limit int64) ([]byte, error) {
	out, err := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(data)), limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(out)) > limit {
		return nil, ErrTooLarge
	}
	return out, nil
}
