package audit

import (
	"encoding/json"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Entry is a record as JSON, in files and on the command line.
type Entry struct {
	At       time.Time `json:"at"`
	Author   string    `json:"author,omitempty"`
	Address  string    `json:"address,omitempty"`
	Action   string    `json:"action"`
	Group    string    `json:"group,omitempty"`
	Revision uint64    `json:"revision,omitempty"`
	Result   string    `json:"result"`
	Detail   string    `json:"detail,omitempty"`
	Times    uint32    `json:"times,omitempty"`
	Server   string    `json:"server,omitempty"`
	// DisplayDetail is Detail with display names, if that has derived ids.
	DisplayDetail string `json:"display_detail,omitempty"`
}

// EntryOf returns a record as JSON has it.
func EntryOf(r *musterv1.AuditRecord) Entry {
	return Entry{
		At: r.GetAt().AsTime(), Author: r.GetAuthor(), Address: r.GetAddress(), Action: r.GetAction(), Group: r.GetGroup(),
		Revision: r.GetRevision(), Result: r.GetResult(), Detail: r.GetDetail(), Times: r.GetTimes(), Server: r.GetServer(),
		DisplayDetail: r.GetDisplayDetail(),
	}
}

// Line returns a record as a line of JSON.
func Line(r *musterv1.AuditRecord) []byte {
	line, _ := json.Marshal(EntryOf(r)) // such a struct does not fail
	return append(line, '\n')
}
