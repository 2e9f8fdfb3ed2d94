package engine

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
)

// A read during a pause either waits, or sees the state before the command. Other keys are served from memory and from disk.
func TestPausedCommandShowsNoPartOfItsChanges(t *testing.T) {
	for _, c := range [][2]string{
		{"ZREMRANGEBYRANK zset 0 2000", "ZRANGE zset 1000 1001"},
		{"ZREMRANGEBYRANK zset 0 3800", "ZRANGE zset 1000 1001"}, // rebuilds the set
		{"SINTERSTORE part1 set part2", "SSCAN part1 0"},
		{"COPY list zset REPLACE", "ZRANGE zset 0 1"},
		{"XGROUP DELCONSUMER stream g 1", "XPENDING stream g - + 3"},
	} {
		t.Run(c[0], func(t *testing.T) {
			e := openSweepable(t)
			read := byteArgs(strings.Fields(c[1])...)
			before, conflicts := e.doAt(12, 1, strings.Fields(c[1])...), 0
			e.Keys().SetPauseHook(keyspace.PauseHook{Always: true, Paused: func(evict func()) {
				evict()
				e.wantAdmitted("SCARD part8", ":444")
				if got, ok := e.readResident(read); !ok {
					conflicts++
				} else if got != before {
					t.Errorf("%s returns %.60q, want %.60q", c[1], got, before)
				}
			}})
			e.do(strings.Fields(c[0])...)
			if conflicts == 0 {
				t.Error("no read had to wait")
			}
		})
	}
}

// readResident answers a read from memory. ok is false if it conflicts with the running entry, or is cold.
func (e *testEngine) readResident(args [][]byte) (text string, ok bool) {
	row, r := command.Lookup(args[0]), e.NewReader()
	r.Begin(e.clock, 1)
	defer r.End()
	if r.Conflicts(row, 0, args) {
		return "", false
	}
	var out script
	outcome, err := r.Do(row, 0, args, &out)
	if err != nil {
		e.t.Error(err)
	}
	return strings.TrimSuffix(out.take(), "\n"), outcome == Answered
}

func TestPauseLeavesTheCommandsSlotsAlone(t *testing.T) {
	e := openSweepable(t)
	e.do("MSET", "{set}hot", "1", "{set}cold", "1", "other", "1")
	e.commit()
	e.chill()
	e.Keys().PauseSlotFills(true)
	e.do("MGET", "other", "{set}hot")
	pauses := 0
	e.Keys().SetPauseHook(keyspace.PauseHook{Paused: func(evict func()) {
		pauses++
		evict()
		if err := e.Keys().Fetch([]keyspace.Key{{Key: []byte("{set}cold")}}); err != nil {
			t.Error(err)
		}
		for key, want := range map[string]bool{"{set}hot": true, "{set}cold": false, "other": false} {
			if _, got := e.readResident(byteArgs("GET", key)); got != want {
				t.Errorf("%s is resident: %t, want %t", key, got, want)
			}
		}
	}})
	e.want(":4000", "SUNIONSTORE", "out", "set")
	if pauses == 0 {
		t.Error("the command has not paused")
	}
}
