package release

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/musterhq/muster/internal/manual"
)

// Number identifies a release: 8 is 0.8. The protocols call it a level.
type Number uint32

const (
	// Current is the release of this program.
	Current Number = 8
	// Previous is the only older release that this one works beside.
	Previous = Current - 1
	// PreviousCommit is the commit of [Previous]. The Makefile reads it.
	PreviousCommit = "097b4330"
)

// String returns the version without a patch number, such as 0.8.
func (n Number) String() string { return "0." + n.Decimal() }

// Decimal returns the number as headers carry it.
func (n Number) Decimal() string { return strconv.FormatUint(uint64(n), 10) }

// Parse reads the result of [Number.Decimal]. It returns 0 for any other text.
func Parse(s string) Number {
	n, err := strconv.ParseUint(s, 10, 32)
	if err != nil {
		return 0
	}
	return Number(n)
}

// Check returns an error that says what to do if a program of release n is too old to work beside this one.
// program is how the message calls it, such as `gateway "gw-1"`. Releases before 0.3 state no number, and count as 0.
func Check(program string, n Number) error {
	if n >= Previous {
		return nil
	}
	has := "is of release " + n.String()
	if n == 0 {
		has = "is older than release 0.3"
	}
	return fmt.Errorf("%s %s, and %s works only beside %s or newer; upgrade it, see %s",
		program, has, Current, Previous, manual.URL("docs/operate/upgrade.md"))
}

// Header is the gRPC metadata key under which the command line states its release.
const Header = "muster-level"

const featurePrefix = "muster.level="

// Feature returns the entry in node.client_features with which a data plane states its release.
func (n Number) Feature() string { return featurePrefix + n.Decimal() }

// OfFeatures returns the release stated in node.client_features, or 0.
func OfFeatures(features []string) Number {
	for _, f := range features {
		if n, ok := strings.CutPrefix(f, featurePrefix); ok {
			return Parse(n)
		}
	}
	return 0
}
