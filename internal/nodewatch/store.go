package nodewatch

import (
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/quiet"
)

// File holds the nodes of one group's queries.
type File interface {
	// Read returns nil if there is no file.
	Read() ([]byte, error)
	// Write replaces the file, or removes it for nil.
	Write(content []byte) error
}

// fileFormat is the format that is written, and the newest that is read.
const fileFormat = 1

type fileContent struct {
	Format int          `json:"format"`
	Lists  []storedList `json:"lists"`
}

type storedList struct {
	Query     discovery.Query  `json:"query"`
	Confirmed time.Time        `json:"confirmed"`
	Nodes     []discovery.Node `json:"nodes"`
}

// store is a File and the order of its operations.
type store struct {
	file   File
	files  *disk.Files
	loaded sync.Once
	saving sync.Mutex // taken before the Watcher's
	errors quiet.Log
}

// load reads the file, the first time. The registries replace a file that cannot be used.
func (w *Watcher) load() {
	if w.store == nil {
		return
	}
	w.store.loaded.Do(func() {
		content, err := w.store.read()
		if err != nil {
			w.log.Error("cannot use the discovered nodes on disk", "error", err)
			return
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, stored := range content.Lists {
			l := newList(time.Now())
			l.nodes, l.known, l.confirmed = stored.Nodes, true, stored.Confirmed
			w.lists[stored.Query] = l
			if s := w.sources[stored.Query.Type]; s != nil && s.maxWait > 0 && s.setWaiting(false, true) {
				s.releaseAfter(s.maxWait) // the server may still hold the previous process's request
			}
		}
	})
}

func (s *store) read() (content fileContent, err error) {
	text, err := disk.Read(s.files, disk.Patience, s.file.Read)
	if err != nil || text == nil {
		return content, err
	}
	err = json.Unmarshal(text, &content)
	if content.Format > fileFormat {
		err = fmt.Errorf("the file has format %d, and this release reads up to %d", content.Format, fileFormat)
	}
	return content, err
}

// save writes the file if it lacks a change. The last write, until the watcher resumes, also brings the lists' ages up to
// date.
func (w *Watcher) save(last bool) {
	if w.store != nil {
		w.store.saving.Lock()
		defer w.store.saving.Unlock()
	}
	content := fileContent{Format: fileFormat}
	w.mu.Lock()
	due := w.store != nil && (w.unsaved || (last && len(w.lists) > 0)) && !w.suspended
	w.unsaved, w.suspended = false, w.suspended || last
	for q, l := range w.lists {
		if due && l.known {
			content.Lists = append(content.Lists, storedList{q, l.confirmed, l.nodes})
		}
	}
	w.mu.Unlock()
	if !due {
		return
	}
	if err := w.store.write(content); err != nil {
		w.store.errors.Error(w.log, "cannot save the discovered nodes on disk", "error", err)
		w.mu.Lock()
		w.unsaved = true
		w.mu.Unlock()
	}
}

func (s *store) write(content fileContent) (err error) {
	var text []byte
	if len(content.Lists) > 0 {
		if text, err = json.Marshal(content); err != nil {
			return err
		}
	}
	return s.files.Do(func() error { return s.file.Write(text) })
}
