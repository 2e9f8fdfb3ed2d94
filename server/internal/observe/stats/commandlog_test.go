package stats

import (
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/server/config"
)

func TestSlowLogShortensCommands(t *testing.T) {
	var args [][]byte
	for range 40 {
		args = append(args, []byte(strings.Repeat("x", 200)))
	}
	v := &config.Values{SlowlogMaxArgs: 32, SlowlogMaxArgBytes: 128}
	got := TruncateArgs(args, v)
	if len(got) != 32 || got[31] != "... (9 more arguments)" || got[0] != strings.Repeat("x", 128)+"... (72 more bytes)" {
		t.Errorf("got %d arguments, %q … %q", len(got), got[0], got[len(got)-1])
	}
	if got := TruncateArgs(args[:32], v); len(got) != 32 || got[31] != got[0] {
		t.Errorf("32 arguments: the last is %q, want %q", got[31], got[0])
	}
}

func TestVictimsDoNotPushOutTheirCause(t *testing.T) {
	var log SlowLog
	log.Add(SlowEntry{}, 4)
	for range 100 {
		log.AddVictim(SlowEntry{}, 4)
	}
	log.Add(SlowEntry{}, 4)
	var ids []int64
	for _, e := range log.Newest(10) {
		ids = append(ids, e.ID)
	}
	if want := []int64{101, 100, 99, 0}; !slices.Equal(ids, want) {
		t.Errorf("the log has the entries %v, want %v", ids, want)
	}
}
