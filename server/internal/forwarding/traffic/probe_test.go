package traffic

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/internal/forwarding/route"
)

// check is a client during a check of database 0.
type check struct {
	Observer
	recorder Recorder
}

func startCheck() *check {
	c := &check{}
	c.recorder.Answer(control.TrafficRequest{Databases: keyspace.DatabasesOf(0), Reset: true, Watch: time.Hour})
	return c
}

func callOf(line string) route.Call {
	args := bytes.Fields([]byte(line))
	name := string(args[0])
	c := &route.Command{Name: strings.ToLower(name), Descriptor: command.Lookup(args[0]), Scope: route.OneSlot}
	switch name {
	case "WATCH":
		c.Descriptor, c.Server = &command.Command{Name: name, Arity: -2}, true
		c.KeysOf = func(args [][]byte) [][]byte { return args[1:] }
	case "EXEC", "UNWATCH", "SYNC":
		c.Descriptor, c.Server, c.Scope = &command.Command{Name: name, Arity: 1}, true, route.Node
	}
	return route.Call{Command: c, Args: args}
}

func (c *check) send(line string, queued ...route.Call) *Probe {
	return c.Observe(c.recorder.Watching(), &Request{Call: callOf(line), User: "ann", Queued: queued, Counts: true, IsBackup: line == "SYNC"})
}

// want checks the commands of the counted classes, each of which must have counted once.
func (c *check) want(t *testing.T, commands ...string) {
	t.Helper()
	counts := c.recorder.Answer(control.TrafficRequest{Databases: keyspace.DatabasesOf(0)}).Counts
	var got []string
	for _, x := range counts {
		got = append(got, slices.Repeat([]string{x.Command}, int(x.Count))...)
	}
	if slices.Sort(got); !slices.Equal(got, commands) {
		t.Errorf("the counts are %+v, want one for each of %q", counts, commands)
	}
}

func TestCommandsOnSeveralSlotsAreCounted(t *testing.T) {
	c := startCheck()
	c.send("GET a")
	c.send("RENAME {a}1 {a}2")
	c.send("RENAME a b")
	c.send("SYNC")
	c.want(t, "RENAME", "SYNC")
}

func TestWatchedKeysBelongToTheTransaction(t *testing.T) {
	c := startCheck()
	c.send("WATCH a")
	c.send("UNWATCH")
	c.send("EXEC", callOf("GET b"))
	c.want(t)
	c.send("WATCH a")
	c.send("EXEC", callOf("GET b"))
	c.want(t, "EXEC")
}

func TestScriptCountsOnce(t *testing.T) {
	c := startCheck()
	probe := c.send("EVAL source 1 a")
	probe.ExamineScriptCall(&c.recorder, callOf("GET a"), true, false, "")
	c.want(t)
	for range 2 {
		probe.ExamineScriptCall(&c.recorder, callOf("GET b"), true, false, "")
	}
	c.want(t, "EVAL")
}
