package main

import "testing"

// Without a quorum, no node can log the verdict that stops an endless script. The recovery would then time out in every attempt.
func TestRecoverTakesALimitForScripts(t *testing.T) {
	c := &clusterRecoverCmd{Dir: t.TempDir(), ScriptSteps: 1_000_000}
	conf, err := c.loadConfig()
	if err != nil {
		t.Fatal(err)
	}
	if got := conf.Load().ScriptMaxSteps; got != c.ScriptSteps {
		t.Errorf("script-max-steps is %d, want %d", got, c.ScriptSteps)
	}
}
