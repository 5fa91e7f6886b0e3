package cli

import (
	"fmt"
	"sync"
	"testing"
)

func TestGroupUpdate_ConcurrentLabelsAreAllKept(t *testing.T) {
	m := newMachine(t)
	m.server()
	m.says(0, "created", "group", "create", "eu", "--label", "old=1")
	var wg sync.WaitGroup
	for i := range 6 {
		wg.Go(func() { m.says(0, "updated", "group", "update", "eu", "--add-label", fmt.Sprintf("l%d=1", i)) })
	}
	wg.Go(func() { m.says(0, "updated", "group", "update", "eu", "--remove-label", "old") })
	wg.Wait()
	m.says(0, " l0=1,l1=1,l2=1,l3=1,l4=1,l5=1\n", "group", "get", "eu")
}
