package raftstore

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// A snapshot file is the magic, then the encoded records of the state, each after its length as
// a uvarint. The last record is the trailer, whose SHA-256 covers the others.
const snapshotMagic = "muster-snapshot-1\n"

// maxRecord bounds one record by the largest protobuf message, in bytes. A revision holds all
// changed resources, before and after: a tiny command, such as a rollback, may have a record
// as large as the group.
const maxRecord = math.MaxInt32

// writeSnapshot writes the state as a snapshot file.
func writeSnapshot(w io.Writer, s *state.State) error {
	if _, err := io.WriteString(w, snapshotMagic); err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}
	var length [binary.MaxVarintLen64]byte
	for record, err := range s.Encoded() {
		if err != nil {
			return fmt.Errorf("encode snapshot: %w", err)
		}
		if len(record) > maxRecord {
			// No server could read such a snapshot.
			return fmt.Errorf("encode snapshot: a record has %d bytes; the limit is %d", len(record), maxRecord)
		}
		if _, err := w.Write(binary.AppendUvarint(length[:0], uint64(len(record)))); err != nil {
			return fmt.Errorf("write snapshot: %w", err)
		}
		if _, err := w.Write(record); err != nil {
			return fmt.Errorf("write snapshot: %w", err)
		}
	}
	return nil
}

// readSnapshot reads and checks a whole snapshot file.
func readSnapshot(r io.Reader) (*state.State, error) {
	br, err := openRecords(r)
	if err != nil {
		return nil, err
	}
	return state.RestoreEncoded(func(yield func([]byte, error) bool) {
		var record bytes.Buffer
		for n := uint64(0); ; n++ {
			record.Reset()
			err := readRecord(br, &record)
			if errors.Is(err, io.EOF) {
				return
			}
			if err != nil {
				err = &state.SnapshotError{Record: n, Reason: err.Error()}
			}
			if !yield(record.Bytes(), err) || err != nil {
				return
			}
		}
	})
}

// ReadSnapshotFormat returns the format that the header of a snapshot file states, and checks nothing after the header. It may
// read beyond the header. The error is a *state.SnapshotError.
func ReadSnapshotFormat(r io.Reader) (uint32, error) {
	br, err := openRecords(r)
	if err != nil {
		return 0, err
	}
	var data bytes.Buffer
	if err := readRecord(br, &data); err != nil {
		return 0, &state.SnapshotError{Reason: cutShort(err).Error()}
	}
	var first musterv1.SnapshotRecord
	if proto.Unmarshal(data.Bytes(), &first) != nil || first.GetHeader() == nil {
		return 0, &state.SnapshotError{Reason: "is not a header"}
	}
	return first.GetHeader().GetFormat(), nil
}

// openRecords checks how a snapshot file begins, and returns a reader at its first record.
func openRecords(r io.Reader) (*bufio.Reader, error) {
	br := bufio.NewReaderSize(r, 64<<10)
	magic := make([]byte, len(snapshotMagic))
	if _, err := io.ReadFull(br, magic); err != nil || string(magic) != snapshotMagic {
		return nil, &state.SnapshotError{Reason: "this is not a muster snapshot"}
	}
	return br, nil
}

// readRecord reads one record; io.EOF means that there are no more.
func readRecord(r *bufio.Reader, into *bytes.Buffer) error {
	if _, err := r.Peek(1); errors.Is(err, io.EOF) {
		return io.EOF
	}
	size, err := binary.ReadUvarint(r)
	if err != nil {
		return fmt.Errorf("its length cannot be read: %w", cutShort(err))
	}
	if size > maxRecord {
		return fmt.Errorf("is %d bytes long; the limit is %d", size, maxRecord)
	}
	// CopyN grows the buffer as data arrives: a false length costs no memory.
	if _, err := io.CopyN(into, r, int64(size)); err != nil {
		return fmt.Errorf("cannot be read: %w", cutShort(err))
	}
	return nil
}

// cutShort makes io.EOF within a record an io.ErrUnexpectedEOF.
func cutShort(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
