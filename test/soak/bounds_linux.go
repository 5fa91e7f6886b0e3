package main

// bound is a stated limit that no setting lowers. Until it is reached, each item may cost what is given here.
type bound struct {
	name  string
	roles []string
	limit float64 // in items
	// per says how many items each thing of the churn adds.
	per  map[string]float64
	cost map[measure]float64
	// step is how far a sample can miss the peak of something that fills up and is emptied again.
	step map[measure]float64
}

// items returns how many items a process holds after the churn has made so many things.
func (b bound) items(made map[string]int) (n float64) {
	for thing, each := range b.per {
		n += each * float64(made[thing])
	}
	return min(n, b.limit)
}

func bounds() []bound {
	servers := []string{serverRole}
	return []bound{
		{
			// A server keeps three snapshots.
			name: "remembered responses", roles: servers, limit: 8192,
			per:  map[string]float64{changes: 1, rollouts: 1, groups: 2, keys: 2},
			cost: map[measure]float64{heap: 2000, disk: 3 * 900},
		},
		{
			name: "audit records", roles: servers, limit: 40_000,
			per:  map[string]float64{changes: 1, rollouts: 2, groups: 2, keys: 3, tokens: 2, revocations: 1},
			cost: map[measure]float64{heap: 500, disk: 3 * 400},
		},
		{
			name: "deleted groups", roles: servers, limit: 10_000,
			per:  map[string]float64{groups: 1},
			cost: map[measure]float64{heap: 500, disk: 3 * 50},
		},
		{
			name: "revocations", roles: []string{serverRole, relayRole, agentRole}, limit: 1000,
			per:  map[string]float64{revocations: 1},
			cost: map[measure]float64{heap: 1000, disk: 3 * 100},
		},
		{
			name: "offline data planes, relays and agents", roles: []string{serverRole, relayRole}, limit: 3000,
			per:  map[string]float64{visitors: 1},
			cost: map[measure]float64{heap: 5000, disk: 1000},
		},
		{
			// muster_fleet_relays names each one, so that an alert can.
			name: "offline relays", roles: servers, limit: 1000,
			per:  map[string]float64{visitingRelays: 1},
			cost: map[measure]float64{series: 1},
		},
		{
			// Each change removes names of five types, in several views.
			name: "removed xDS names", roles: []string{serverRole, relayRole, agentRole}, limit: 1024,
			per:  map[string]float64{changes: 1},
			cost: map[measure]float64{heap: 10_000},
		},
		{
			name: "the journal of a cache, and the Raft log", roles: []string{serverRole, relayRole, agentRole, gatewayRole},
			step: map[measure]float64{disk: 0.5e6},
		},
		{
			// They end after 75 s, so a sample has those of one cycle more or less.
			name: "the series of removed loggers", roles: []string{agentRole, gatewayRole},
			step: map[measure]float64{series: 4 * tenantsPerCycle},
		},
		{
			// Likewise, after 30 s.
			name: "deleted groups at a relay", roles: []string{relayRole},
			step: map[measure]float64{descriptors: 2 * 3, series: 2 * 12},
		},
		{
			// Snapshots and renewals have periods of their own, and are most of these logs.
			name: "three lines in a cycle", roles: []string{serverRole, relayRole},
			step: map[measure]float64{logBytes: 3 * 250},
		},
	}
}
