package wire

// During a rollout a revision has a stable side, a candidate side, and a cohort of data planes that get
// the candidate. Relays get the stable resources and those of [StagedType]. Relays that do not know
// that type pass it on, and serve the stable side.
const (
	// StagedType is the type of the resources that describe the candidate. [StagedRollout] is a
	// muster.v1.Rollout with its id, cohort, start, number of data planes, step and members.
	// Each other one has the [RelayedName] and the body of a
	// resource of the candidate. If there is one for a type and name, the candidate has no stable
	// resource of that type and name in any view.
	StagedType = TypePrefix + "muster.v1.Staged"
	// StagedRollout is the name of the resource with the cohort.
	StagedRollout = "rollout"
	// ViewRemoved is the view of an empty staged resource that only hides the stable ones.
	ViewRemoved = "removed"
	// CandidateType has no resources. A Manifest lists it to state that it is of a candidate.
	CandidateType = TypePrefix + "muster.v1.Candidate"
)

// Stageable is the client feature with which a data plane that has [WholeRevisions] accepts candidates.
// Without it, it might write a candidate to a fallback store.
const Stageable = "muster.stageable"
