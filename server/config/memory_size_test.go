package config

import (
	"strings"
	"testing"
)

// TestMemoryBudgetFitsSmallContainers also checks that maxmemory itself keeps its default.
func TestMemoryBudgetFitsSmallContainers(t *testing.T) {
	for _, test := range []struct {
		machine, maxmemory, budget int64 // in MB
		args                       string
	}{
		{512, 307, 307, ""},
		{256, 153, 124, ""},
		{64, 38, 16, ""},
		{256, 153, 153, "--overflow no"},
		{256, 200, 200, "--maxmemory 200mb"},
	} {
		c, _, err := Load(Options{Args: strings.Fields(test.args), Memory: test.machine * mib})
		if err != nil {
			t.Fatal(err)
		}
		if v := c.Load(); v.MaxMemory.Bytes/mib != test.maxmemory || v.MemoryBudget()/mib != test.budget {
			t.Errorf("%+v: got maxmemory %d and the budget %d", test, v.MaxMemory.Bytes/mib, v.MemoryBudget()/mib)
		}
	}
}

func TestDefaultScriptMemory(t *testing.T) {
	for _, test := range []struct {
		machine   int64
		maxmemory string
		want      int64
	}{
		{4096 * mib, "64mb", 256 * mib},
		{4096 * mib, "60%", 256 * mib},
		{1024 * mib, "128mb", 256 * mib},
		{512 * mib, "128mb", 126 * mib},
		{256 * mib, "128mb", 32 * mib},
		{256 * mib, "0", 256 * mib},
	} {
		c, _, err := Load(Options{Args: []string{"--maxmemory", test.maxmemory}, Memory: test.machine})
		if err != nil {
			t.Fatal(err)
		}
		if got := c.Load().ScriptMemory(); got != test.want {
			t.Errorf("maxmemory %s of %d MB: %d MB, want %d", test.maxmemory, test.machine/mib, got/mib, test.want/mib)
		}
	}
}
