package oracle

import (
	"fmt"
	"slices"
	"time"
)

// Span is a period, counted from the beginning of a fault.
type Span struct{ From, To time.Duration }

// Write is one attempt to write at one server, without retries.
type Write struct {
	Span
	Server string
	// Ready says that the server called itself ready before and after the attempt.
	Ready bool
	Err   error
}

// Term is the highest Raft term of the servers at one time.
type Term struct {
	At   time.Duration
	Term uint64
}

// Diagnosis is one run of muster doctor.
type Diagnosis struct {
	Span
	Failed bool
	// Findings are its warnings and failures.
	Findings []string
}

// Steady is what a cluster did while a fault lasted that it must tolerate.
type Steady struct {
	// Grace is how long the cluster may take to adapt. Writes may fail until then.
	Grace time.Duration
	// Victim is a server that may need longer, VictimGrace, to notice that it is not ready.
	Victim      string
	VictimGrace time.Duration
	// Election allows one change of the leader during Grace.
	Election bool
	// Notice is how long doctor may take to notice a problem.
	Notice time.Duration
	// Majority is how many servers must accept writes after Grace.
	Majority int

	Writes    []Write
	Terms     []Term // in the order of time, the first from before the fault
	Diagnoses []Diagnosis
}

// electionTerms is how many terms one change of the leader may take: a split vote or a lost packet adds one.
const electionTerms = 2

// Check returns the violations.
func (s Steady) Check() []string {
	return slices.Concat(s.checkWrites(), s.checkTerms(), s.checkDoctor())
}

func (s Steady) checkWrites() (broken []string) {
	var failed []Write
	accepting := map[string]bool{}
	for _, w := range s.Writes {
		switch {
		case w.From < s.Grace, w.Server == s.Victim && w.From < s.VictimGrace:
		case w.Err == nil:
			accepting[w.Server] = true
		case w.Ready:
			failed = append(failed, w)
		}
	}
	if len(failed) > 0 {
		first := failed[0]
		broken = append(broken, fmt.Sprintf("%d writes failed at ready servers, the first at %s from %s to %s: %v",
			len(failed), first.Server, rounded(first.From), rounded(first.To), first.Err))
	}
	if len(accepting) < s.Majority {
		broken = append(broken, fmt.Sprintf("%d servers accepted writes after %s, want %d", len(accepting), s.Grace, s.Majority))
	}
	return broken
}

// wrongTerm returns the first term that the fault does not explain.
func (s Steady) wrongTerm() (Term, bool) {
	highest := s.Terms[0].Term
	for _, t := range s.Terms {
		if t.Term > highest && (!s.Election || t.At > s.Grace || t.Term > s.Terms[0].Term+electionTerms) {
			return t, true
		}
		highest = max(highest, t.Term)
	}
	return Term{}, false
}

func (s Steady) checkTerms() []string {
	t, found := s.wrongTerm()
	if !found {
		return nil
	}
	return []string{fmt.Sprintf("the term was %d before the fault, %d after %s and %d at the end",
		s.Terms[0].Term, t.Term, rounded(t.At), s.Terms[len(s.Terms)-1].Term)}
}

// checkDoctor finds a diagnosis that passed although writes failed or terms changed. It also applies during Grace.
func (s Steady) checkDoctor() []string {
	wrong, unsteady := s.wrongTerm()
	for _, d := range s.Diagnoses {
		if d.Failed || d.From < s.Notice {
			continue
		}
		if server := s.refusing(Span{d.From - s.Notice, d.To + s.Notice/2}); server != "" {
			return []string{fmt.Sprintf("doctor passed from %s to %s, while %s was ready and accepted no write; it found %q",
				rounded(d.From), rounded(d.To), server, d.Findings)}
		}
		if unsteady && d.From > wrong.At+s.Notice {
			return []string{fmt.Sprintf("doctor passed after %s, although the leader had changed without a reason", rounded(d.From))}
		}
	}
	return nil
}

// refusing returns a server that was ready and acknowledged no write in a span, although some were sent.
func (s Steady) refusing(span Span) string {
	excused := map[string]bool{}
	var asked []string
	for _, w := range s.Writes {
		sent, acknowledged := span.holds(w.From), w.Err == nil && span.holds(w.To)
		if acknowledged || (sent && !w.Ready) {
			excused[w.Server] = true
		} else if sent {
			asked = append(asked, w.Server)
		}
	}
	for _, server := range asked {
		if !excused[server] {
			return server
		}
	}
	return ""
}

func (s Span) holds(at time.Duration) bool { return s.From <= at && at <= s.To }

func rounded(d time.Duration) time.Duration { return d.Round(100 * time.Millisecond) }
