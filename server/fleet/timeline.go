package fleet

import (
	"sort"
	"time"
)

// timelineLimit bounds the remembered publications of a group. A data plane that is further
// behind has at least the lag of the oldest one.
const timelineLimit = 512

// timeline records when the newest versions of a group were published, to compute the lag of
// data planes.
type timeline struct {
	entries []publication // ascending by version
}

type publication struct {
	version Version
	at      time.Time
}

func (t *timeline) add(v Version, at time.Time) {
	if n := len(t.entries); n > 0 && !t.entries[n-1].version.Less(v) {
		return
	}
	if len(t.entries) == timelineLimit {
		// Drop half, so that adding is O(1) on average.
		t.entries = append(t.entries[:0], t.entries[timelineLimit/2:]...)
	}
	t.entries = append(t.entries, publication{v, at})
}

// since returns when the first version after v was published. first reports whether that is
// the oldest entry: there may have been older ones.
func (t *timeline) since(v Version) (at time.Time, first, ok bool) {
	i := sort.Search(len(t.entries), func(i int) bool { return v.Less(t.entries[i].version) })
	if i == len(t.entries) {
		return time.Time{}, false, false
	}
	return t.entries[i].at, i == 0, true
}

// asOf returns the version that was the newest at a time. Before the first entry it returns the revision before that.
func (t *timeline) asOf(at time.Time) Version {
	if len(t.entries) == 0 {
		return Version{}
	}
	i := sort.Search(len(t.entries), func(i int) bool { return t.entries[i].at.After(at) })
	if i > 0 {
		return t.entries[i-1].version
	}
	first := t.entries[0].version
	return Version{Epoch: first.Epoch, Revision: max(first.Revision, 1) - 1}
}
