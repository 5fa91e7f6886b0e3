package lua_test

import (
	"slices"
	"strconv"
	"testing"

	lua "github.com/yuin/gopher-lua"
	"pgregory.net/rapid"
)

// redisAPI imitates Redis with one key. Time is the global now, in milliseconds.
const redisAPI = `
local commands = {}
function commands.TIME() return {math.floor(now / 1000), now % 1000 * 1000} end
function commands.PEXPIRE(_, after) expires = now + after end
function commands.PEXPIREAT(_, at) expires = at end
function commands.HMGET(_, ...)
  local values = {}
  for i, name in ipairs({...}) do values[i] = fields[name] or false end
  return values
end
function commands.HSET(_, ...)
  local args = {...}
  for i = 1, #args, 2 do fields[args[i]] = args[i + 1] end
end
function commands.ZADD(_, score, member) fields[member] = score end
function commands.ZSCORE(_, member) return fields[member] or false end
function commands.ZCARD()
  local n = 0
  for _ in pairs(fields) do n = n + 1 end
  return n
end
function commands.ZREMRANGEBYSCORE(_, from, to)
  local kept = {}
  for member, score in pairs(fields) do
    if score < from or score > to then kept[member] = score end
  end
  fields = kept
end
redis = {call = function(name, ...)
  if not expires or now > expires then fields, expires = fields and not expires and fields or {}, nil end
  return commands[name](...)
end}
redis.pcall = redis.call
KEYS = {"key"}
`

// TestCounters compares the script that counts in Redis with a model of each limit.
func TestCounters(t *testing.T) {
	t.Parallel()
	s := load(t)
	counters, err := s.LoadString(read(t, "extension/limits/counters.lua"))
	if err == nil {
		err = s.DoString(redisAPI)
	}
	if err != nil {
		t.Fatal(err)
	}
	s.SetGlobal("counters", counters)
	rapid.Check(t, func(t *rapid.T) {
		const length = 1000
		s.SetGlobal("fields", lua.LNil)
		s.SetGlobal("expires", lua.LNil)
		kind, size := oneOf(t, "kind", "fixed", "sliding", "limit-req", "limit-conn"), rapid.IntRange(1, 3).Draw(t, "size")
		clock, ends, used, before, free := now*1000, 0, 0, 0, 0
		var running []int
		for i, pause := range rapid.SliceOfN(rapid.SampledFrom([]int{0, 0, 125, 500, length, 2 * length}), 1, 30).Draw(t, "pauses") {
			clock += pause
			var args []string
			var want bool
			switch kind {
			case "fixed", "sliding":
				slides := map[string]int{"sliding": 1}[kind]
				if clock >= ends+slides*length {
					ends, used, before = clock+length, 0, 0
				} else if clock >= ends {
					ends, used, before = ends+length, 0, used
				}
				args = []string{"limit-count", strconv.Itoa(size), strconv.Itoa(length), strconv.Itoa(slides), "0", "1"}
				if want = (used+1)*length+before*(ends-clock) <= size*length; want {
					used++
				} else if used == 0 { // a refused request starts no window
					ends, used = ends-length, before
				}
			case "limit-req": // one per second: a request may wait for at most size others
				args = []string{kind, "1", strconv.Itoa(size)}
				if want = free-clock <= size*length; want {
					free = max(free, clock) + length
				}
			case "limit-conn":
				args = []string{kind, strconv.Itoa(size), strconv.Itoa(length), "request " + strconv.Itoa(i)}
				running = slices.DeleteFunc(running, func(began int) bool { return clock-began >= length })
				if want = len(running) < size; want {
					running = append(running, clock)
				}
			}
			s.SetGlobal("now", lua.LNumber(clock))
			s.SetGlobal("ARGV", s.value(args))
			if got, err := s.call("counters"); err != nil || (first(listOf(got)) == "1") != want {
				t.Fatalf("request %d: %v, %v; want admitted = %v", i, listOf(got), err, want)
			}
		}
	})
}
