package main

// bound is a limit from docs/reference/limits.md that no setting lowers. Until it is reached, each item may cost
// what is given here.
type bound struct {
	name  string
	roles []string
	limit float64 // in items
	// per says how many items each thing of the churn adds.
	per  map[string]float64
	cost map[measure]float64
}

// items returns how many items a process holds after the churn has made so many things.
func (b bound) items(made map[string]int) (n float64) {
	for thing, each := range b.per {
		n += each * float64(made[thing])
	}
	return min(n, b.limit)
}

func bounds() []bound {
	return nil
}
