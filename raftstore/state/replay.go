package state

// GroupLevel is the level of every group that this release creates or raises.
const GroupLevel = 7
