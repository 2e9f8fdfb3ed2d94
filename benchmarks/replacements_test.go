package main

import (
	"flag"
	"testing"
	"time"
)

func TestRetiredValuesHaveValidReplacements(t *testing.T) {
	for name := range replacements["-only"] {
		if _, err := choose(replaceRetired("-only", name)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if got := replaceRetired("-only", "memory,members,disk"); got != "memory,scale" {
		t.Errorf("got %s, want memory,scale", got)
	}
	o := steadyOptions{workloads: "json,queue,sessions,soak", servers: "memcached", rate: 1, connections: 1, memoryMB: 8, ttl: time.Second}
	if err := o.complete(true, 0); err != nil {
		t.Error(err)
	}
}

func TestRetiredFlagsAreAccepted(t *testing.T) {
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	keys, quick := flags.Int("peers-keys", 0, ""), flags.Bool("quick", false, "")
	if err := parseFlags(flags, []string{"-quick", "-cores-keys", "7", "-search-python=none"}); err != nil || *keys != 7 || !*quick {
		t.Errorf("got %v, %d keys and quick=%t; want 7 keys and quick", err, *keys, *quick)
	}
}
