package rollout

import (
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// A cohort that is replaced maxTurnover times, with less than churnWindow between two stops, is lost. A rolling
	// restart replaces it twice at most.
	maxTurnover = 3
	churnWindow = 30 * time.Minute
)

// churn tells a platform that keeps replacing the cohort from a scale-in and from a rolling restart. A scale-in starts
// no new data planes, and a rolling restart also stops the rest.
type churn struct {
	// others has the connected data planes outside the cohort, and whether each came during the rollout.
	others map[string]bool
	// cohort and rest are how many times each was stopped as a whole; stops and arrivals count data planes.
	cohort, rest    float64
	stops, arrivals int
	since           time.Time // the start of these counts, or the last stop of a member
	last            []string  // the members that stopped last
}

// observe records the members that have just stopped cleanly, while so many others take part.
func (c *churn) observe(cohort []string, planes []*musterv1.DataPlane, stopped []string, left int, now time.Time) {
	if now.Sub(c.since) >= churnWindow {
		*c = churn{others: c.others, since: now}
	}
	others, stayed := map[string]bool{}, 0
	for _, dp := range planes {
		isNew, known := c.others[dp.GetId()]
		if connected(dp) && known {
			stayed++
		}
		if connected(dp) && !member(cohort, dp) {
			if !known && c.others != nil {
				isNew, c.arrivals = true, c.arrivals+1
			}
			others[dp.GetId()] = isNew
		}
	}
	if n := len(c.others); n > 0 {
		c.rest += float64(n-stayed) / float64(n)
	}
	c.others = others
	if len(stopped) > 0 {
		c.cohort += float64(len(stopped)) / float64(len(stopped)+left)
		c.stops, c.since = c.stops+len(stopped), now
		c.last = append(stopped, c.last...)
		c.last = c.last[:min(len(c.last), maxNames)]
	}
}

func (c *churn) isNew(dp *musterv1.DataPlane) bool { return c.others[dp.GetId()] }

// suspect reports whether members stop far more often than the rest.
func (c *churn) suspect() bool { return c.cohort > 2*c.rest }

// replaced returns the last members that stopped, if the cohort is lost.
func (c *churn) replaced() []string {
	if c.cohort >= maxTurnover && c.suspect() && 2*c.arrivals >= c.stops {
		return c.last
	}
	return nil
}
