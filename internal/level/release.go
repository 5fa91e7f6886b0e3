package level

// Release is what the programs of one level write.
type Release struct {
	// Commit is empty until the level is released. The Makefile reads it.
	Commit string
	// Number is the version without a patch number, such as 0.4.
	Number string
	// Entry is the type of a log entry that needs the level. Older servers stop at it.
	Entry uint16
	// Format is the format of a snapshot that needs the level. Older servers refuse it.
	Format uint32
}

// releases has a row for each level, from [First]. The fields of level N are in N.txt.
var releases = [...]Release{
	{Commit: "68ca236", Number: "0.1", Entry: 13, Format: 1},
	{Commit: "4413781", Number: "0.2", Entry: 17, Format: 1},
	{Commit: "17f3e78", Number: "0.3", Entry: 33, Format: 2},
	{Commit: "6b2267e", Number: "0.4", Entry: 34, Format: 3},
	{Commit: "1bc0432", Number: "0.5", Entry: 35, Format: 4},
	{Commit: "011e0a2", Number: "0.6", Entry: 36, Format: 5},
	{Number: "0.7", Entry: 37, Format: 6},
}

// LastReleased is the level of the newest release, which users upgrade from.
const LastReleased = Newest - 1

// Release returns the row of a level from [First] to [Newest].
func (l Level) Release() Release { return releases[l-First] }

// OfEntry returns the level whose [Release.Entry] is typ, or 0.
func OfEntry(typ uint16) Level {
	return newestWith(func(r Release) bool { return r.Entry == typ })
}

// OfFormat returns the highest level that a snapshot of the format can need, or 0 for an unknown format.
func OfFormat(format uint32) Level {
	return newestWith(func(r Release) bool { return r.Format == format })
}

func newestWith(match func(Release) bool) Level {
	l := Newest
	for l >= First && !match(l.Release()) {
		l--
	}
	return l
}
