package notify

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/steering"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

const (
	// maxText bounds a text of a user or a data plane, in characters.
	maxText = 500
	// maxListed bounds the refusals or names that an event describes.
	maxListed = 5
)

// The names of events.
const (
	started  = "rollout.started"
	waiting  = "rollout.waiting"
	finished = "rollout.finished"
	reverted = "rollout.reverted"
	aborted  = "rollout.aborted"
	replaced = "rollout.replaced"
	refused  = "config.refused"
	failing  = "certificate.failing"
)

// event is the body of a request. It has no field `type`, which Mattermost takes for the type of its post.
type event struct {
	Text      string    `json:"text"`
	ID        string    `json:"id"`
	Name      string    `json:"event"`
	Timestamp time.Time `json:"timestamp"`
	Group     string    `json:"group"`

	Rollout *rolloutFields `json:"rollout,omitempty"`
	// LooksWorse is set only in rollout.waiting.
	LooksWorse bool `json:"looks_worse,omitempty"`

	Refusals       []refusalFields `json:"refusals,omitempty"`
	RefusedObjects int             `json:"refused_objects,omitempty"`

	Certificates []certificateFields `json:"certificates,omitempty"`
	FailingNames int                 `json:"failing_names,omitempty"`

	// cursor is the group's once this event and all before it are done.
	cursor *musterv1.NotificationCursor
}

// rolloutFields leaves out the plan, which may have another webhook's URL.
type rolloutFields struct {
	ID      uint64 `json:"id"`
	Step    uint32 `json:"step"`
	Steps   int    `json:"steps"`
	Author  string `json:"author"`
	Message string `json:"message,omitempty"`
	Reason  string `json:"reason,omitempty"`
}

type refusalFields struct {
	Object string `json:"object"`
	// DisplayName is set if Object has a derived id: the same with a display name.
	DisplayName string `json:"display_name,omitempty"`
	Revision    uint64 `json:"revision"`
	Author      string `json:"author,omitempty"`
	Detail      string `json:"detail"`
	DataPlanes  uint32 `json:"data_planes"`
}

// newEvent returns an event whose id is the same at every server. Revisions repeat after a restore and in a group
// that was created again, so the id depends on the epoch and the group's creation too.
func newEvent(g *state.Group, epoch uint64, name, subject string, at time.Time) *event {
	sum := sha256.Sum256(fmt.Appendln(nil, g.ID(), g.Meta().GetCreatedAt().AsTime().UnixNano(), epoch, name, subject))
	return &event{ID: fmt.Sprintf("msg_%x", sum[:16]), Name: name, Timestamp: at.UTC(), Group: g.ID()}
}

// eventOf returns the event of a rollout's transition; nil if it has none.
func eventOf(g *state.Group, rev *musterv1.Revision) *event {
	name := map[musterv1.RolloutAction]string{
		musterv1.RolloutAction_ROLLOUT_ACTION_START:  started,
		musterv1.RolloutAction_ROLLOUT_ACTION_FINISH: finished,
		musterv1.RolloutAction_ROLLOUT_ACTION_ABORT:  aborted,
	}[rev.GetRollout().GetAction()]
	if steering.Reverted(rev) {
		name = reverted
	}
	if name == "" {
		return nil
	}
	r := rev.GetRollout().GetRollout()
	return rolloutEvent(g, rev.GetEpoch(), name, r, r.GetReason(), rev.GetCommittedAt().AsTime())
}

func rolloutEvent(g *state.Group, epoch uint64, name string, r *musterv1.Rollout, reason string, at time.Time) *event {
	f := &rolloutFields{
		ID: r.GetId(), Step: r.GetStep() + 1, Steps: len(r.GetPlan().GetSteps()),
		Author: cut(r.GetAuthor()), Message: cut(r.GetMessage()), Reason: cut(display.Namer(g.DisplayName).In(reason)),
	}
	e := newEvent(g, epoch, name, fmt.Sprint(f.ID, f.Step), at)
	e.Rollout = f
	what := strings.TrimPrefix(name, "rollout.")
	switch name {
	case waiting:
		what = fmt.Sprintf("waits for approval at step %d of %d", f.Step, f.Steps)
	case reverted, aborted, replaced:
		what = fmt.Sprintf("was %s at step %d of %d", what, f.Step, f.Steps)
	}
	if reason != "waiting for approval" { // the text says that already
		what += quoted(": ", f.Reason)
	}
	e.Text = fmt.Sprintf("Rollout %d in group `%s` %s", f.ID, e.Group, what) + quoted("\nBy ", f.Author) + quoted(": ", f.Message)
	return e
}

// waitingEvent returns the event of a step that waits for a person. It has another id if the cohort looks worse, so
// that it can follow an event which has advised an approval.
func waitingEvent(g *state.Group, p *musterv1.RolloutProgress, at time.Time) *event {
	r, purpose := g.Rollout(), "go on"
	e := rolloutEvent(g, g.Epoch(), waiting, r, p.GetStatus(), at)
	if e.LooksWorse = steering.LooksWorse(r, p); e.LooksWorse {
		e.ID, purpose = worseID(g), "stop it"
	}
	e.Text += fmt.Sprintf("\nTo %s: `%s`", purpose, steering.Command(e.Group, r, p))
	return e
}

// worseID returns the id of the event that says that the cohort of the current step looks worse.
func worseID(g *state.Group) string {
	r := g.Rollout()
	return newEvent(g, g.Epoch(), waiting, fmt.Sprint(r.GetId(), r.GetStep()+1, " worse"), time.Time{}).ID
}

// refusalEvent describes at least one refusal.
func refusalEvent(g *state.Group, refusals []*musterv1.RefusalCount, at time.Time) *event {
	e := newEvent(g, g.Epoch(), refused, fmt.Sprint(keyOf(refusals[0])), at)
	e.RefusedObjects = len(refusals)
	names := display.Namer(g.DisplayName)
	lines := []string{fmt.Sprintf("Data planes of group `%s` refuse configuration (NACK).", e.Group)}
	for _, c := range refusals[:min(len(refusals), maxListed)] {
		r := c.GetRefusal()
		f := refusalFields{
			Object: cut(objectOf(r)), DisplayName: cut(names.Instead(objectOf(r))), Revision: r.GetRevision(), Author: cut(r.GetAuthor()),
			Detail: cut(names.In(r.GetDetail())), DataPlanes: c.GetDataPlanes(),
		}
		e.Refusals = append(e.Refusals, f)
		lines = append(lines, fmt.Sprintf("%d refusing%s of r%d%s%s", f.DataPlanes, quoted(" ", cmp.Or(f.DisplayName, f.Object)), f.Revision, quoted(" by ", f.Author), quoted(": ", f.Detail)))
	}
	if more := len(refusals) - maxListed; more > 0 {
		lines = append(lines, fmt.Sprintf("And %d more.", more))
	}
	e.Text = strings.Join(append(lines, fmt.Sprintf("See `muster dp status -g %s`", e.Group)), "\n")
	return e
}

// objectOf names the object behind a refusal, or else the xDS resource.
func objectOf(r *musterv1.Refusal) string {
	if objects := r.GetObjects(); len(objects) > 0 {
		return resource.KeyFromProto(objects[0]).String()
	}
	kind := r.GetTypeUrl()[strings.LastIndexByte(r.GetTypeUrl(), '.')+1:]
	return strings.TrimSpace(kind + " " + r.GetResourceName())
}

// cut shortens a text in the middle, because Envoy puts the reason of a refusal last.
func cut(text string) string {
	runes := []rune(text)
	if len(runes) <= maxText {
		return text
	}
	return string(runes[:maxText/2]) + "…" + string(runes[len(runes)-maxText/2+1:])
}

// linkStart matches what makes a mention, a URL or a domain, in a part before and a part after the break.
var linkStart = regexp.MustCompile(`(@)|(:)(/)|(\.)(\pL)`)

// quoted returns a prefix and a text from outside as inline code that Slack and Mattermost take literally; nothing if
// the text is blank. Both act on <!channel> and <URL|label> even in code, and no escape works in both, so similar
// characters replace the brackets. A zero-width space keeps Slack from making links.
func quoted(prefix, text string) string {
	text = strings.TrimSpace(strings.Map(func(r rune) rune {
		switch {
		case r == '<':
			return '‹'
		case r == '>':
			return '›'
		case r == '`':
			return '\''
		case !unicode.IsPrint(r):
			return ' '
		}
		return r
	}, text))
	if text == "" {
		return ""
	}
	return prefix + "`" + linkStart.ReplaceAllString(text, "$1$2$4\u200b$3$5") + "`"
}
