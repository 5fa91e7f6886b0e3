// Package testseed gives randomized tests their seed. It is 1, so that every run tries the same inputs,
// unless MUSTER_TEST_SEED is set. The long suites of .ci/run set it to a new value in each run.
package testseed
