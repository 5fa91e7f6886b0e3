package listing

import (
	"encoding/base64"
	"encoding/binary"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// A position is the place of a resource in an order: its kind as one byte, what it is sorted by, a NUL and its id.
// Positions compare bytewise, and also serve as page tokens.
type position string

func positionOf(order musterv1.ListOrder, e *state.Entry) position {
	var by string
	switch order {
	case musterv1.ListOrder_LIST_ORDER_ID:
	case musterv1.ListOrder_LIST_ORDER_CREATED:
		by = string(binary.BigEndian.AppendUint64(nil, e.Created))
	case musterv1.ListOrder_LIST_ORDER_EXPIRY:
		by = "never"
		if at := Life(e).End; !at.IsZero() {
			by = at.UTC().Format(time.RFC3339)
		}
		fallthrough
	default:
		by += display.SortKey(display.Name(e.Resource))
	}
	return position(string(rune(e.Key.Kind)) + by + "\x00" + e.Key.ID)
}

func (p position) key() resource.Key {
	return resource.Key{Kind: musterv1.Kind(p[0]), ID: string(p[strings.LastIndexByte(string(p), 0)+1:])}
}

// sorted holds ascending positions by kind.
type sorted map[musterv1.Kind][]position

func sortEntries(entries iter.Seq[*state.Entry], place func(*state.Entry) position) sorted {
	s := sorted{}
	for e := range entries {
		s[e.Key.Kind] = append(s[e.Key.Kind], place(e))
	}
	for _, positions := range s {
		slices.Sort(positions)
	}
	return s
}

// matching returns the positions of the resources that match a search. Without words that is s itself.
func (s sorted) matching(view state.View, search Search) sorted {
	if len(search) == 0 {
		return s
	}
	found := sorted{}
	for kind, positions := range s {
		for _, p := range positions {
			if e, exists := view.Get(p.key()); exists && search.Resource(view, e.Resource) {
				found[kind] = append(found[kind], p)
			}
		}
	}
	return found
}

// InOrder returns the page of some entries that a request asks for, as [Index.Page] does, but sorts them for each call.
func InOrder(view state.View, entries iter.Seq[*state.Entry], kinds []musterv1.Kind, req *musterv1.ListResourcesRequest, resp *musterv1.ListResourcesResponse) ([]*state.Entry, error) {
	return sortEntries(entries, func(e *state.Entry) position { return positionOf(req.GetOrder(), e) }).page(view, kinds, req, resp)
}

// A token's first byte says whether its page begins after its position or ends with it. The second is the order.
const pageAfter, pageEnding = '>', '<'

// page returns the requested entries, and sets the counts, tokens, offset and total of resp.
func (s sorted) page(view state.View, kinds []musterv1.Kind, req *musterv1.ListResourcesRequest, resp *musterv1.ListResourcesResponse) ([]*state.Entry, error) {
	s = s.withoutHidden(view, req).matching(view, NewSearch(req.GetSearch()))
	if req.GetCounts() {
		resp.Counts = map[string]uint32{}
		for kind, positions := range s {
			resp.Counts[resource.KindName(kind)] = uint32(len(positions))
		}
		maps.DeleteFunc(resp.Counts, func(_ string, n uint32) bool { return n == 0 })
	}
	l := sequence{descending: req.GetDescending()}
	for _, kind := range kinds {
		l.parts, l.len = append(l.parts, s[kind]), l.len+len(s[kind])
	}
	size := int(req.GetPageSize())
	if size == 0 {
		size = l.len
	}
	order, start := byte(req.GetOrder()), int(min(req.GetOffset(), uint32(l.len)))
	if req.GetPageToken() != "" {
		token, err := base64.RawURLEncoding.DecodeString(req.GetPageToken())
		if err != nil || len(token) < 3 || (token[0] != pageAfter && token[0] != pageEnding) || token[1] != order {
			return nil, ErrToken
		}
		start = l.after(position(token[2:]))
		if token[0] == pageEnding {
			start = max(0, start-size)
		}
	}
	end := min(l.len, start+size)
	token := func(side byte, i int) string {
		return base64.RawURLEncoding.EncodeToString(append([]byte{side, order}, l.at(i)...))
	}
	if end < l.len {
		resp.NextPageToken = token(pageAfter, end-1)
	}
	if start > 0 {
		resp.PreviousPageToken = token(pageEnding, start-1)
	}
	resp.Offset, resp.Total = uint32(start), uint32(l.len)
	var entries []*state.Entry
	for i := start; i < end; i++ {
		if e, found := view.Get(l.at(i).key()); found {
			entries = append(entries, e)
		}
	}
	return entries, nil
}

// sequence is the concatenation of ascending parts, read forwards or backwards.
type sequence struct {
	parts      [][]position
	len        int
	descending bool
}

func (l sequence) at(i int) position {
	if l.descending {
		i = l.len - 1 - i
	}
	for _, part := range l.parts {
		if i < len(part) {
			return part[i]
		}
		i -= len(part)
	}
	return ""
}

// after returns the index of the first position that follows p, which need not be in the list.
func (l sequence) after(p position) (index int) {
	for _, part := range l.parts {
		i, found := slices.BinarySearch(part, p)
		index += i
		if found && !l.descending {
			index++
		}
	}
	if l.descending {
		return l.len - index
	}
	return index
}
