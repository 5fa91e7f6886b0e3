package gctune

import (
	"runtime"
	"runtime/metrics"
	"testing"
	"testing/synctest"
	"time"
)

func TestPercent(t *testing.T) {
	const mb = 1 << 20
	for _, c := range []struct {
		name            string
		policy          Policy
		live, allocated uint64
		want            int
	}{
		{"before the first collection", Agent(), 0, mb, 100},
		{"an idle server", Server(), 10 * mb, mb, 100},
		{"a server with some writes", Server(), 10 * mb, 25 * mb, 240},
		{"a busy server", Server(), 32 * mb, 500 * mb, 200},
		{"a busy and tiny server", Server(), mb, 500 * mb, 400},
		{"a busy and large server", Server(), 1000 * mb, 5000 * mb, 100},
		{"an idle agent", Agent(), 20 * mb, mb, 40},
		{"a busy agent", Agent(), 20 * mb, 500 * mb, 100},
	} {
		if got := c.policy.percent(c.live, c.allocated); got != c.want {
			t.Errorf("%s: %d, want %d", c.name, got, c.want)
		}
	}
}

func TestBurst_EndsOnceAfterItsLastPart(t *testing.T) {
	var b burst
	for second, megabytes := range []uint64{0, 2, 50, 0, 0, 9, 0, 2, 0, 0, 0, 0} {
		if ended := b.ended(30<<20, megabytes<<20); ended != (second == 8) {
			t.Errorf("in second %d: ended is %t", second, ended)
		}
	}
}

func TestStart_YieldsToTheOperator(t *testing.T) {
	gogc := func() uint64 {
		sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		metrics.Read(sample)
		return sample[0].Value.Uint64()
	}
	runtime.GC()
	for _, env := range [][2]string{{"200", ""}, {"", "1GiB"}, {"", ""}} {
		t.Setenv("GOGC", env[0])
		t.Setenv("GOMEMLIMIT", env[1])
		synctest.Test(t, func(t *testing.T) {
			during, after := gogc(), gogc()
			if env == [2]string{} {
				during, after = 777, defaultPercent
			}
			stop := Start(Policy{Least: 777})
			time.Sleep(2 * time.Second)
			got := gogc()
			stop()
			if got != during || gogc() != after {
				t.Errorf("with GOGC and GOMEMLIMIT %q: %d and then %d, want %d and %d", env, got, gogc(), during, after)
			}
		})
	}
}
