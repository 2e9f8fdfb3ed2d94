package config

import (
	"strings"
	"testing"
)

func TestDefaultMaxMemoryFitsSmallContainers(t *testing.T) {
	for _, test := range []struct {
		machine int64
		args    string
		percent int
	}{
		{512 * mib, "", 60},
		{256 * mib, "", 48},
		{64 * mib, "", 25},
		{256 * mib, "--overflow no", 60},
		{256 * mib, "--maxmemory 60%", 60},
	} {
		c, _, err := Load(Options{Args: strings.Fields(test.args), Memory: test.machine})
		if err != nil {
			t.Fatal(err)
		}
		if got, want := c.Load().MaxMemory, (MemorySize{test.machine / 100 * int64(test.percent), test.percent}); got != want {
			t.Errorf("%q with %d MB: got %+v, want %+v", test.args, test.machine/mib, got, want)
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
