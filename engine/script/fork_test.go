package script

import (
	"slices"
	"testing"

	"github.com/larder-db/larder/engine/reply"
)

// forkingHost records the first argument of each call, and echoes it. If it has a fork, it runs that before each reply.
type forkingHost struct {
	Host
	state *State
	fork  *forkingHost
	calls []string
	polls int
}

func newForkingHost(fork *forkingHost) *forkingHost {
	h := &forkingHost{fork: fork}
	h.state = NewState(h)
	return h
}

func (h *forkingHost) Call(args [][]byte, to reply.Writer) {
	if h.fork != nil {
		limits := Limits{Budget: Budget{Steps: 20_000, Bytes: 1 << 20}}
		limits.Poll = func() error {
			h.fork.polls++
			return nil
		}
		h.fork.state.RunFork(h.state, limits, ForkHooks{Copied: func() {}, Failed: func() {}})
	}
	h.calls = append(h.calls, string(args[0]))
	to.Bulk(args[0])
}

func TestForkPredictsAndChangesNothing(t *testing.T) {
	for _, c := range []struct {
		source   string
		predicts bool
	}{
		{"local t = {n = 0} t[t] = t for i = 1, 4 do t[t].n = t.n + i redis.call(t.n) end", true},
		{"local n = 0 local function f(...) n = n + 1 return redis.call(n, ...) end repeat f(1, 2) until n == 4", true},
		{"for i = 1, 4 do ARGV[1] = ARGV[1]..i KEYS[i] = i redis.call(ARGV[1]..#KEYS) end", true},
		{"for i = 1, 4 do redis.call(math.random(1000)..tostring({})) end", true},
		{"for w in ('a b c d'):gmatch('%a') do redis.call(w) end", true},
		{"local t = {a = 1, b = 2, c = 3, [type] = 4} for k, v in pairs(t) do redis.call(v) t[k] = nil end", true},
		{"local set = cjson.encode_number_precision for i = 1, 4 do redis.call(cjson.encode(1/3)) redis.call(cjson.encode(1/3)) set(i) end", true},
		{"local m = {n = 0} local t = setmetatable({}, m) m.__index = function(_, k) m.n = m.n + 1 return redis.call(m.n) end for i = 1, 4 do local x = t[i] end", true},
		{"local t = setmetatable({}, {__call = function(_, i) redis.call(i) end}) for i = 1, 4 do t(i) end", true},
		{"for i = 1, 4 do xpcall(function() redis.call(i) error('x') end, tostring) end", true},
		{"local function f(n) if n > 0 then f(n - 1) end if n % 200 == 0 then redis.call(n) end end f(800)", true},
		{"for i = 1, 4 do pcall(redis.call, i) end", false},
		{"local j = cjson.new() for i = 1, 4 do redis.call(i) redis.call(j.encode(1/3)) j.encode_number_precision(i) end", false},
		{"for i in coroutine.wrap(function() for i = 1, 4 do coroutine.yield(redis.call(i)) end end) do redis.call(i) end", false},
		{"local co = coroutine.create(function() for i = 1, 4 do coroutine.yield(i) end end) for i = 1, 4 do redis.call(select(2, coroutine.resume(co))) end", false},
		{"local t = {4, 2, 5, 3, 1} table.sort(t, function(a, b) return redis.call(a) < redis.call(b) end)", false},
	} {
		plain, forked := newForkingHost(nil), newForkingHost(newForkingHost(nil))
		for _, h := range []*forkingHost{plain, forked} {
			limits := Limits{Budget: Budget{Steps: 1e6, Bytes: 1 << 20}, Measured: true, Reclaims: true}
			if err := h.state.Run(ProgramOf([]byte(c.source)).Proto, "", nil, [][]byte{[]byte("x")}, limits, reply.Discard); err != nil {
				t.Fatalf("%s: %v", c.source, err)
			}
		}
		if len(plain.calls) < 4 || !slices.Equal(forked.calls, plain.calls) || forked.state.Left() != plain.state.Left() {
			t.Errorf("%s: with forks, it calls %q and leaves %v, want %q and %v", c.source, forked.calls, forked.state.Left(), plain.calls, plain.state.Left())
		}
		var want []string
		for i := range plain.calls {
			want = append(want, plain.calls[i:]...)
		}
		if c.predicts && !slices.Equal(forked.fork.calls, want) {
			t.Errorf("%s: the forks call %q, want %q", c.source, forked.fork.calls, want)
		}
	}
}

// A fork runs under its shard's lock, which the host releases when it is polled.
func TestForkPollsWhileItCopies(t *testing.T) {
	const source = "local t = {} for i = 1, 5000 do t[i] = {} end redis.call(#t)"
	h := newForkingHost(newForkingHost(nil))
	limits := Limits{Budget: Budget{Steps: 1e6, Bytes: 4 << 20}}
	if err := h.state.Run(ProgramOf([]byte(source)).Proto, "", nil, nil, limits, reply.Discard); err != nil {
		t.Fatal(err)
	}
	if len(h.fork.calls) > 0 || h.fork.polls == 0 {
		t.Errorf("the fork made %d calls and %d polls, want it to poll, and to use up its steps while copying", len(h.fork.calls), h.fork.polls)
	}
}
