package code

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/lua"
)

func TestBudget_LargeRequestsLeaveMemoryToSmallOnes(t *testing.T) {
	shared := newCapacity(1 << 30)
	take := func(bytes int) (*budget, error) {
		b, s := newBudget(shared.newShare()), lua.NewState(0, byteSlice)
		b.begin(s, stepSlice)
		s.Bytes -= bytes
		return b, b.refill(t.Context(), s)
	}
	var large []*budget
	for {
		b, err := take(16 << 20)
		if errors.Is(err, errOverloaded) {
			b.release()
			break
		}
		large = append(large, b)
	}
	small, err := take(smallRequest)
	if len(large) != 12 || err != nil {
		t.Fatalf("%d large requests have memory, and a small one gets %v", len(large), err)
	}
	for _, b := range append(large, small) {
		b.release()
	}
	if held := shared.held.Load(); held != 0 {
		t.Errorf("%d bytes are still held", held)
	}
}

func TestBudget_CodeWaitsForAProcessorInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shared := &capacity{processors: make(chan struct{}, 1)}
		first, second := newBudget(shared.newShare()), newBudget(shared.newShare())
		if err := first.takeTurn(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := second.takeTurn(t.Context()); !errors.Is(err, errOverloaded) {
			t.Fatalf("without a processor: %v", err)
		}
		waited := make(chan error)
		go func() { waited <- second.takeTurn(t.Context()) }()
		synctest.Wait()
		if err := first.takeTurn(t.Context()); !errors.Is(err, errOverloaded) {
			t.Errorf("running code went ahead of waiting code: %v", err)
		}
		if err := <-waited; err != nil {
			t.Errorf("waiting code: %v", err)
		}
	})
}

func TestBudget_OneProgramHasOnePlaceInLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shared := &capacity{processors: make(chan struct{}, 1)}
		program := shared.newShare()
		ctx, cancel := context.WithCancel(t.Context())
		var streams sync.WaitGroup
		for range 500 {
			streams.Go(func() {
				b := newBudget(program)
				defer b.pause()
				for b.patient = true; b.takeTurn(ctx) == nil; {
					time.Sleep(10 * time.Millisecond) // a slice
				}
				if ctx.Err() == nil {
					t.Error("a stream has given up waiting")
				}
			})
		}
		time.Sleep(time.Minute)
		other, began := newBudget(shared.newShare()), time.Now()
		if err := other.takeTurn(t.Context()); err != nil || time.Since(began) > 20*time.Millisecond {
			t.Errorf("another program waited %v: %v", time.Since(began), err)
		}
		other.pause()
		cancel()
		streams.Wait()
	})
}

func TestBudget_OneProgramLeavesMemoryToOthers(t *testing.T) {
	shared := newCapacity(1 << 30)
	hoarder := shared.newShare()
	for range maxHeld / byteSlice {
		if b := newBudget(hoarder); b.resize(byteSlice) != nil {
			b.release()
		}
	}
	if err := newBudget(shared.newShare()).resize(smallRequest); err != nil || hoarder.held.Load() < maxHeld/2 {
		t.Errorf("beside a program with %d bytes: %v", hoarder.held.Load(), err)
	}
}
