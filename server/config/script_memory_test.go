package config

import "testing"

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
