package rollout

import "math"

// share is a number of requests among all.
type share struct{ bad, all uint64 }

func (s share) value() float64 { return math.Min(1, float64(s.bad)/math.Max(1, float64(s.all))) }

// others returns the share of the other requests.
func (s share) others() share { return share{s.all - min(s.bad, s.all), s.all} }

// bound returns the Wilson score bound at z standard deviations, the lower one for a negative z.
func (s share) bound(z float64) float64 {
	p, n := s.value(), float64(s.all)
	return (p + z*z/(2*n) + z*math.Sqrt(p*(1-p)/n+z*z/(4*n*n))) / (1 + z*z/n)
}

// minus returns Newcombe's bound of the difference of two shares at z standard deviations, the lower one for a negative z.
func (s share) minus(other share, z float64) float64 {
	return s.value() - other.value() + math.Copysign(math.Hypot(s.bound(z)-s.value(), other.bound(-z)-other.value()), z)
}

const (
	// certain is the confidence of a failure, in standard deviations on each side. It is high because every route is
	// tested again every second, and because failures come in bursts.
	certain = 4
	// usual is the confidence with which a baseline is used. It is short, and does not grow.
	usual = 2
	// The bounds are too narrow for small counts, so each confidence also needs so many bad requests. Otherwise
	// one error on a rarely used route would fail a gate.
	certainCount, likelyCount = 5, 3
)

// likely returns the confidence at which chance rarely makes any of n routes look bad.
func likely(n int) float64 { return math.Sqrt(2 * math.Log(50*float64(max(n, 1)))) }

// contrast is the share of some outcome in a part of the cohort, and what it is compared with.
type contrast struct {
	own, reference share
	// past is set if the reference is a baseline instead of the rest.
	past bool
	// ownBefore and restBefore tell how the two always differed. They may be empty.
	ownBefore, restBefore share
}

func (c contrast) others() contrast {
	return contrast{c.own.others(), c.reference.others(), c.past, c.ownBefore.others(), c.restBefore.others()}
}

// always returns by how much own was above the reference before the change: what to assume, and at most.
func (c contrast) always() (assumed, most float64) {
	if c.past || c.ownBefore.all == 0 || c.restBefore.all == 0 {
		return 0, 0
	}
	rest := c.restBefore
	if rest.all < c.reference.all && rest.minus(c.reference, usual) > 0 && rest.minus(c.reference, -usual) < 0 {
		rest = c.reference // it has not changed, and has more requests now
	}
	most = c.ownBefore.minus(rest, usual)
	switch {
	case most < 0: // only a rise of its own counts, not a recovery of the rest
		most = max(most, min(0, c.ownBefore.value()-c.reference.value()))
		return most, most
	case c.ownBefore.bad < likelyCount:
		return 0, most
	case c.ownBefore.minus(rest, -likely(1)) > 0:
		return c.ownBefore.minus(rest, 1), most
	}
	return max(0, c.ownBefore.minus(rest, -1)), most
}

// rise returns by how much the change has raised the share, as far as one can tell.
func (c contrast) rise() float64 {
	assumed, _ := c.always()
	return c.own.value() - c.reference.value() - assumed
}

// certainRise returns by how much the change has certainly raised the share; negative if it may not have.
func (c contrast) certainRise() float64 {
	if c.own.bad < certainCount {
		return -1
	}
	if c.past {
		return c.own.bound(-certain) - c.reference.bound(usual)
	}
	_, most := c.always()
	return c.own.bound(-certain) - c.reference.bound(certain) - most
}

// possibleRise returns by how much the change may have raised the share, given how few requests were counted.
func (c contrast) possibleRise() float64 {
	least, _ := c.always()
	if least > 0 { // a short baseline may have differed by chance
		least = max(0, c.ownBefore.minus(c.restBefore, -usual))
	}
	return c.own.minus(c.reference, usual) - least
}

// likelyRose reports whether the share seems to have risen by more than a margin, and chance does not explain a rise
// at z standard deviations.
func (c contrast) likelyRose(margin, z float64) bool {
	if c.own.bad < likelyCount || c.rise() <= margin {
		return false
	}
	assumed, _ := c.always()
	return c.own.minus(c.reference, -z) > assumed
}

// outgrew reports whether the share is likely more than a margin above a low estimate of a baseline. A baseline may
// be too short to rule out chance, and more traffic does not change that.
func (c contrast) outgrew(margin float64) bool {
	return c.past && c.own.bad >= likelyCount && c.own.bound(-usual) > c.reference.bound(-1)+margin
}
