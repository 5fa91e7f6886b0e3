package raftstore

import (
	"encoding/binary"
	"testing"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestCodec_QuotaFieldsOfLevel4(t *testing.T) {
	for _, q := range []*musterv1.Quota{{CompiledBytes: proto.Uint64(1)}, {DenyXdsResources: proto.Bool(true)}} {
		cmd := &musterv1.Command{Command: &musterv1.Command_SetQuota{SetQuota: &musterv1.SetQuotaCommand{Group: "g", Quota: q}}}
		entry, err := encodeCommand(cmd)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := decodeCommand(entry); err != nil || !proto.Equal(got, cmd) || binary.BigEndian.Uint16(entry[4:]) != 34 {
			t.Errorf("%v: entry %x decodes to %v, %v", q, entry[:headerSize], got, err)
		}
		// A server of level 2 writes the same command with the old type, and ignores the fields.
		got, err := decodeCommand(sealEntry(codecVersion, flagRequired, typeSetQuota, entry[headerSize:]))
		if err != nil || proto.Size(got.GetSetQuota().GetQuota()) != 0 {
			t.Errorf("%v from an older server: %v, %v", q, got, err)
		}
	}
}

// A server of level 5 writes the command with an older type, and ignores the field.
func TestCodec_DenyCodeOfAnOlderServerDoesNotCount(t *testing.T) {
	quota := &musterv1.Quota{DenyCode: new(true), DenyXdsResources: new(true)}
	entry, err := encodeCommand(&musterv1.Command{Command: &musterv1.Command_SetQuota{SetQuota: &musterv1.SetQuotaCommand{Group: "g", Quota: quota}}})
	if err != nil {
		t.Fatal(err)
	}
	got, err := decodeCommand(sealEntry(codecVersion, flagRequired, 34, entry[headerSize:]))
	if err != nil || !proto.Equal(got.GetSetQuota().GetQuota(), &musterv1.Quota{DenyXdsResources: new(true)}) {
		t.Errorf("got %v, %v", got, err)
	}
}
