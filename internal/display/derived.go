package display

// IsDerived reports whether muster derived an id.
func IsDerived(id string) bool { return derived.MatchString(id) }
