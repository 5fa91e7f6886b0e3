package testseed

import (
	"flag"
	"testing"

	"pgregory.net/rapid"
)

func TestSetRapid(t *testing.T) {
	// draw returns the last input of a property test. rapidSeed is what RAPID_SEED would have set.
	draw := func(seed, rapidSeed string) (input [4]uint64) {
		t.Setenv("MUSTER_TEST_SEED", seed)
		if err := flag.Set("rapid.seed", rapidSeed); err != nil {
			t.Fatal(err)
		}
		SetRapid()
		rapid.Check(t, func(t *rapid.T) { input = rapid.Make[[4]uint64]().Draw(t, "input") })
		return input
	}
	fixed := draw("", "0")
	if again := draw("", "0"); again != fixed {
		t.Errorf("two runs drew %v and %v", fixed, again)
	}
	if draw("77777", "0") == fixed {
		t.Error("MUSTER_TEST_SEED has no effect")
	}
	if draw("77777", "1") != fixed {
		t.Error("RAPID_SEED does not take precedence")
	}
}

func TestValue_RejectsInvalidSeeds(t *testing.T) {
	for _, text := range []string{"0", "-1", "new"} {
		t.Run(text, func(t *testing.T) {
			t.Setenv("MUSTER_TEST_SEED", text)
			defer func() { _ = recover() }()
			t.Errorf("the seed is %d", Value())
		})
	}
}
