package raftstore

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/release"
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
)

var codecMagic = [2]byte{'m', 'l'}

// The flags of an entry. A server that does not know an entry's type, version
// or one of its flags stops when flagRequired is set, and else skips it.
const (
	flagRequired = 1 << 0
	flagDeflate  = 1 << 1
	flagsKnown   = flagRequired | flagDeflate
)

// The types of entries up to 32 are the field numbers of Command's oneof, and typeBatch, whose body is several entries, each after
// its length as a uvarint. From 0.3 on, each release has one type for all commands that need it; see [typeOfRelease].
const (
	typeBatch       = 1
	typeCreateGroup = 10
	typeUpdateGroup = 11
	typeDeleteGroup = 12
	typeFirstCommit = 13 // as 0.1 wrote it
	typeRaiseEpoch  = 14
	typeChangeGroup = 15
	typeCommit      = 17
	// Release 0.2 also wrote commits as 16 to 21, and as 32.
	typeCommitSettings      = 16
	typeCommitListeners     = 21
	typeChangeAPIKeys       = 22
	typeChangeJoining       = 23
	typeAddAudit            = 24
	typeSetQuota            = 25
	typeRevokeCertificates  = 28
	typeClaimGroup          = 31
	typeCommitGatewayFields = 32
)

// typeOfRelease returns the type of the commands that need a release from 0.3 on. Older servers stop at it.
func typeOfRelease(n release.Number) uint16 { return 30 + uint16(n) }

// releaseOfType is the inverse of typeOfRelease. It returns 2 for the older types.
func releaseOfType(typ uint16) release.Number { return release.Number(max(typ, 32) - 30) }

func isKnown(typ uint16) bool {
	return (typ >= typeCreateGroup && typ <= typeSetQuota) || typ == typeRevokeCertificates ||
		(typ >= typeClaimGroup && typ <= typeOfRelease(release.Current))
}

// commandType returns the type of a command's entry, or 0 if the command is not set.
func commandType(cmd *musterv1.Command) uint16 {
	if release.Added().In(cmd) != "" {
		return typeOfRelease(release.Current)
	}
	return previousType(cmd)
}

// isCommit reports whether a type is one of those that only commits have.
func isCommit(typ uint16) bool {
	return typ == typeFirstCommit || typ >= typeCommitSettings && typ <= typeCommitListeners || typ == typeCommitGatewayFields
}

// entryType returns the type of an entry that has a header.
func entryType(entry []byte) uint16 { return binary.BigEndian.Uint16(entry[4:]) }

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

// decodeCommand reads a log entry. The error is errDamaged, errSkip, ErrIncompatible or ErrPoison. It must
// not ask which type the command would get today: the writer had other rules.
func decodeCommand(entry []byte) (*musterv1.Command, error) {
	if err := checkEntry(entry); err != nil {
		return nil, err
	}
	version, flags, typ := entry[2], entry[3], entryType(entry)
	if version != codecVersion || flags&^flagsKnown != 0 || !isKnown(typ) {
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
	if cmd.GetCommand() == nil && cmd.GetClusterId() == "" {
		return nil, fmt.Errorf("%w: the entry of type %d has no command", ErrPoison, typ)
	}
	if g := cmd.GetCreateGroup(); g != nil {
		state.DropAbove(releaseOfType(typ), g)
	}
	state.DropAbove(releaseOfType(typ), &musterv1.Group{Quota: cmd.GetSetQuota().GetQuota()})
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
	if len(entry) < headerSize || entry[2] != codecVersion || entry[3] != flagRequired || entryType(entry) != typeBatch {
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
