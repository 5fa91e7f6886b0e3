package testseed

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"strconv"
)

// Value returns the seed. It panics if MUSTER_TEST_SEED is not a positive integer.
func Value() uint64 {
	text := cmp.Or(os.Getenv("MUSTER_TEST_SEED"), "1")
	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil || seed == 0 { // rapid takes 0 to mean a random seed
		panic(fmt.Sprintf("MUSTER_TEST_SEED is %q; set it to a positive integer", text)) // vet:allow only tests call it, before there is a testing.T
	}
	return seed
}

// SetRapid makes Value the seed of the property tests of pgregory.net/rapid. Call it first in TestMain.
// RAPID_SEED and -rapid.seed take precedence.
func SetRapid() {
	if seed := flag.Lookup("rapid.seed").Value; seed.String() == "0" {
		_ = seed.Set(strconv.FormatUint(Value(), 10)) // it accepts every uint64
	}
}
