package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
)

// The most that an operation on one object may cost in a group of ten times the size, as a multiple.
const (
	maxCPUGrowth   = 2
	maxCountGrowth = 1.5
)

// minRoutes leaves a guarded route for each run of the operation that deletes one, and the pages that operations ask for.
const minRoutes = 100

// growthFlags choose a part of the matrix. The zero value is all of it, at the default sizes.
type growthFlags struct {
	shapes, operations []string
	sizes              [2]int
	// matrix prints every row, instead of the worst of each shape.
	matrix bool
}

func (f *growthFlags) add(fs *flag.FlagSet) {
	list := func(into *[]string) func(string) error {
		return func(text string) error {
			*into = strings.Split(text, ",")
			return nil
		}
	}
	fs.Func("shapes", "for growth: shapes or their halves, such as nohost/small,large", list(&f.shapes))
	fs.Func("ops", "for growth: operations or their classes, such as rollback,revert,read", list(&f.operations))
	fs.Func("sizes", "for growth: the routes of the two groups, such as 200,2000", func(text string) error {
		a, b, _ := strings.Cut(text, ",")
		small, err1 := strconv.Atoi(a)
		large, err2 := strconv.Atoi(b)
		if err1 != nil || err2 != nil || small < minRoutes || large <= small {
			return fmt.Errorf("want two ascending numbers of at least %d", minRoutes)
		}
		f.sizes = [2]int{small, large}
		return nil
	})
	fs.BoolVar(&f.matrix, "matrix", false, "for growth: print every row, instead of the worst of each shape")
}

// chosen returns the items that have one of the wanted names, or all if none is wanted.
func chosen[T any](items []T, wanted []string, namesOf func(T) []string) ([]T, error) {
	var known []string
	items = slices.DeleteFunc(slices.Clone(items), func(item T) bool {
		known = append(known, namesOf(item)...)
		return len(wanted) > 0 && !slices.ContainsFunc(namesOf(item), func(name string) bool { return slices.Contains(wanted, name) })
	})
	for _, name := range wanted {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("%q is not one of %s", name, strings.Join(slices.Compact(slices.Sorted(slices.Values(known))), ", "))
		}
	}
	return items, nil
}

// growth measures each operation in a small and a large group of each shape. A shape that fails does not end the run,
// because an older binary may refuse its size.
func (r *runner) growth(ctx context.Context) error {
	wanted := r.growthFlags.shapes
	if r.smoke && wanted == nil {
		wanted = smokeShapes()
	}
	shapes, err1 := chosen(groupShapes(), wanted, groupShape.names)
	ops, err2 := chosen(operations(), r.growthFlags.operations, operation.names)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	sizes := cmp.Or(r.growthFlags.sizes, [2]int{r.size(300, minRoutes), r.size(3000, 10*minRoutes)})
	var failed error
	for i, shape := range shapes {
		todo := slices.DeleteFunc(slices.Clone(ops), func(op operation) bool {
			// Unless they are chosen, some slow operations run only in the first shape.
			return i > 0 && len(r.growthFlags.operations) == 0 && (op.anyShape || (r.smoke && op.needsAll(shape)))
		})
		rows, err := r.measureShape(ctx, shape, todo, sizes)
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", shape.id(), err))
		}
		r.reportShape(shape, rows, sizes)
	}
	return failed
}

// measureShape returns a row for each side of each operation. With an error it returns those that it has.
func (r *runner) measureShape(ctx context.Context, shape groupShape, ops []operation, sizes [2]int) (rows []growthRow, _ error) {
	var labs [2]*lab
	for i, size := range sizes {
		dir, err := os.MkdirTemp("", "muster-bench-")
		if err != nil {
			return nil, err
		}
		defer func() { _ = os.RemoveAll(dir) }()
		labs[i] = &lab{shape: shape, routes: size, dir: dir, binary: r.muster}
		defer labs[i].stop()
	}
	if err := both(labs, func(l *lab) error { return l.start(ctx) }); err != nil {
		return nil, err
	}
	for _, op := range ops {
		warmUps, samples := 1, min(r.size(r.samples, min(r.samples, 2)), minRoutes/2-2) // the first run builds the indexes
		if op.needsAll(shape) {
			warmUps, samples = 0, max(samples/3, 1)
		}
		var used [2][]usages
		for run := range warmUps + samples {
			for i, l := range labs {
				got, err := l.measure(ctx, op, 1+run)
				if err != nil {
					return rows, fmt.Errorf("%s with %d routes: %w", op.id, l.routes, err)
				}
				if run >= warmUps {
					used[i] = append(used[i], got)
				}
			}
		}
		for _, side := range op.sides() {
			rows = append(rows, growthRow{op, side, op.needsAll(shape), [2]usage{typical(used[0], side), typical(used[1], side)}})
		}
	}
	return rows, nil
}
