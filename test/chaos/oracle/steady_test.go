package oracle

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestSteady_FindsWhatAFaultDoesNotExcuse(t *testing.T) {
	const s = time.Second
	// fail makes the writes at b fail in a span.
	fail := func(st *Steady, span Span, ready bool) {
		for i, w := range st.Writes {
			if w.Server == "b" && span.holds(w.From) {
				st.Writes[i].Err, st.Writes[i].Ready = errors.New("no"), ready
			}
		}
	}
	passed := []Diagnosis{{Span: Span{4 * s, 5 * s}}}
	for name, c := range map[string]struct {
		change func(*Steady)
		want   string
	}{
		"nothing happens":            {func(st *Steady) { st.Diagnoses = passed }, ""},
		"writes fail at first":       {func(st *Steady) { fail(st, Span{0, 7 * s}, true) }, ""},
		"a write fails later":        {func(st *Steady) { fail(st, Span{9 * s, 9 * s}, true) }, "1 writes failed"},
		"a server is not ready":      {func(st *Steady) { fail(st, Span{0, 15 * s}, false); st.Diagnoses = passed }, ""},
		"the victim notices in time": {func(st *Steady) { fail(st, Span{0, 9 * s}, true); st.Victim, st.VictimGrace = "b", 10*s }, ""},
		"the victim notices late":    {func(st *Steady) { fail(st, Span{0, 10 * s}, true); st.Victim, st.VictimGrace = "b", 10*s }, "1 writes failed"},
		"too few are ready":          {func(st *Steady) { fail(st, Span{0, 15 * s}, false); st.Majority = 3 }, "2 servers accepted"},
		"an allowed election":        {func(st *Steady) { st.Election, st.Terms = true, []Term{{0, 3}, {5 * s, 4}, {9 * s, 4}} }, ""},
		"an election":                {func(st *Steady) { st.Terms = []Term{{0, 3}, {5 * s, 4}} }, "the term was 3"},
		"a late election":            {func(st *Steady) { st.Election, st.Terms = true, []Term{{0, 3}, {9 * s, 4}} }, "the term was 3"},
		"many elections":             {func(st *Steady) { st.Election, st.Terms = true, []Term{{0, 3}, {5 * s, 6}} }, "the term was 3"},
		"doctor misses writes":       {func(st *Steady) { fail(st, Span{0, 7 * s}, true); st.Diagnoses = passed }, "b was ready and accepted no write"},
		"doctor misses a term":       {func(st *Steady) { st.Terms, st.Diagnoses = []Term{{0, 3}, {s, 4}}, passed }, "without a reason"},
		"doctor sees a recovery":     {func(st *Steady) { fail(st, Span{0, 4 * s}, true); st.Diagnoses = passed }, ""},
		"doctor fails": {func(st *Steady) {
			fail(st, Span{0, 7 * s}, true)
			st.Diagnoses = []Diagnosis{{Span: passed[0].Span, Failed: true}}
		}, ""},
	} {
		st := Steady{Grace: 8 * s, Notice: 2 * s, Majority: 2, Terms: []Term{{0, 3}, {15 * s, 3}}}
		for at := time.Duration(0); at < 15*s; at += s {
			for _, server := range []string{"a", "b", "c"} {
				st.Writes = append(st.Writes, Write{Span: Span{at, at + s/10}, Server: server, Ready: true})
			}
		}
		c.change(&st)
		if got := strings.Join(st.Check(), "\n"); !strings.Contains(got, c.want) || (c.want == "" && got != "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
