package admin

import (
	"context"
	"fmt"
	"sync"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/musterhq/muster/internal/loader"
	"github.com/musterhq/muster/internal/luaapi"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/slots"
)

// This file runs users' Lua, never while a transaction has its group's turn.

const (
	// codeWorkers is how many jobs run at a time.
	codeWorkers = 2
	// maxCodeSteps bounds the work on code for one transaction.
	maxCodeSteps = 50_000_000
	// maxCodeResults bounds the cache. Most results have a few bytes.
	maxCodeResults = 1024
)

// codeRunner runs the jobs of all groups.
type codeRunner struct {
	api     func() *luaapi.API
	results *lru.Cache[loader.Digest, loader.Result]
	// A job takes its group's one slot before it waits for a worker, so groups take turns.
	groups  slots.Pool[string]
	workers slots.Pool[struct{}]
}

func newCodeRunner() *codeRunner {
	results, _ := lru.New[loader.Digest, loader.Result](maxCodeResults) // fails only for a size below 1
	return &codeRunner{
		api: sync.OnceValue(luaapi.New), results: results, groups: slots.Pool[string]{Size: 1}, workers: slots.Pool[struct{}]{Size: codeWorkers},
	}
}

// run returns an error only if ctx ends first.
func (c *codeRunner) run(ctx context.Context, group string, w *loader.Worker, job loader.Job) (loader.Result, error) {
	leave, err := c.groups.Take(ctx, group)
	if err != nil {
		return loader.Result{}, err
	}
	defer leave()
	free, err := c.workers.Take(ctx, struct{}{})
	if err != nil {
		return loader.Result{}, err
	}
	defer free()
	w.API = c.api()
	result, _ := w.Run(job)
	c.results.Add(job.Digest, result)
	return result, ctx.Err()
}

// unloadedCode is a use of a loader that needs results which the transaction does not have yet.
type unloadedCode struct {
	group loader.Group
	// use must change nothing but its own results, because it is repeated.
	use func(*loader.Loader)
}

func (*unloadedCode) Error() string { return "the code is not loaded yet" }

// withLoader calls use with a loader that runs no code. It returns an [unloadedCode] if that was not enough.
func (s *Service) withLoader(tx *transaction, group loader.Group, use func(*loader.Loader)) (err error) {
	use(loader.New(group, func(job loader.Job) (loader.Result, bool) {
		result, known := s.knownResult(tx, job)
		if !known {
			err = &unloadedCode{group, use}
		}
		return result, known
	}))
	return err
}

func (s *Service) knownResult(tx *transaction, job loader.Job) (loader.Result, bool) {
	if result, known := tx.codeResults[job.Digest]; known {
		return result, true
	}
	return s.code.results.Get(job.Digest)
}

// loadCode adds the results to a transaction that it lacks. It is called while other transactions of the group can go on.
func (s *Service) loadCode(ctx context.Context, tx *transaction, unloaded *unloadedCode) (err error) {
	if tx.codeResults == nil {
		tx.codeResults = map[loader.Digest]loader.Result{}
	}
	worker := &loader.Worker{Steps: tx.codeSteps}
	unloaded.use(loader.New(unloaded.group, func(job loader.Job) (loader.Result, bool) {
		result, known := s.knownResult(tx, job)
		switch {
		case known:
		case worker.Steps > maxCodeSteps:
			err = &invalidError{[]violation{{
				"changes", resource.CodeTooLarge, fmt.Sprintf("loading the code and checking its uses takes more than %d steps", maxCodeSteps),
				"split the transaction, or do less at the top level of the code and in check_schema",
			}}}
		default:
			if result, err = s.code.run(ctx, s.groupID(tx.group), worker, job); err != nil {
				err = tx.timedOut(ctx)
			}
		}
		if err == nil {
			tx.codeResults[job.Digest] = result
		}
		return result, err == nil
	}))
	tx.codeSteps = worker.Steps
	return err
}
