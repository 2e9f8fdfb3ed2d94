package config

import (
	"strings"
	"testing"
)

func TestAppendFsyncNeedsAppendOnly(t *testing.T) {
	for _, c := range []struct {
		variable, file, args string
		want                 Fsync
	}{
		{file: "appendonly no\nappendfsync everysec", want: FsyncAlways},
		{file: "appendfsync no\nappendonly no", want: FsyncAlways},
		{file: "appendonly no", args: "--appendfsync everysec", want: FsyncAlways},
		{variable: "LARDER_CONF_APPENDONLY=no", file: "appendfsync everysec", want: FsyncAlways},
		{file: "appendfsync everysec", want: FsyncEverySec},
		{file: "appendonly yes\nappendfsync no", want: FsyncNo},
		{file: "appendonly no\nappendfsync everysec", args: "--appendonly yes", want: FsyncEverySec},
	} {
		args := append([]string{writeFile(t, t.TempDir(), "redis.conf", c.file)}, strings.Fields(c.args)...)
		loaded, _, err := Load(Options{Args: args, Environ: []string{c.variable}, Memory: testMemory})
		if err != nil {
			t.Fatal(err)
		}
		got := loaded.Get("appendfsync", "appendonly")
		if got[0].Value != c.want.String() || got[1].Value != "yes" {
			t.Errorf("%+v: got %v, want %v and yes", c, got, c.want)
		}
	}
}

func TestRewritePreservesTheEffectiveAppendFsync(t *testing.T) {
	for _, c := range []struct {
		pairs []Pair
		want  Fsync
	}{
		{[]Pair{{"timeout", "7"}}, FsyncAlways},
		{[]Pair{{"appendonly", "yes"}}, FsyncAlways},
		{[]Pair{{"appendonly", "no"}, {"appendfsync", "everysec"}}, FsyncAlways},
		{[]Pair{{"appendfsync", "everysec"}}, FsyncEverySec},
		{[]Pair{{"appendfsync", "no"}}, FsyncNo},
	} {
		file := writeFile(t, t.TempDir(), "redis.conf", "appendonly no\nappendfsync everysec\n")
		running := load(t, file)
		if err := running.Set(c.pairs, true); err != nil {
			t.Fatal(err)
		}
		if err := running.Rewrite(); err != nil {
			t.Fatal(err)
		}
		now, restarted := running.Load().AppendFsync, load(t, file).Load().AppendFsync
		if now != c.want || restarted != c.want {
			t.Errorf("%v: got %v, and %v after a restart, want %v", c.pairs, now, restarted, c.want)
		}
	}
}

func TestProtectionsWithoutEffectAreRefused(t *testing.T) {
	for line, remedy := range map[string]string{
		"stream-idmp-duration 100":                    "",
		"stream-idmp-duration 10":                     "XCFGSET",
		"stream-idmp-duration 101":                    "XCFGSET",
		"stream-idmp-maxsize 5000":                    "XCFGSET",
		"bf-error-rate 0.010000":                      "",
		"bf-error-rate 0.1":                           "",
		"bf-error-rate 0.001":                         "BF.RESERVE",
		"bf.bloom-fp-rate 0.01":                       "",
		"bf.bloom-fp-rate 0.001":                      "BF.RESERVE",
		"loadmodule redisbloom.so error_rate 0.0001":  "BF.RESERVE",
		"loadmodule redisbloom.so INITIAL_SIZE 10000": "",
	} {
		_, _, err := Load(Options{Args: []string{"-"}, Stdin: strings.NewReader(line), Memory: testMemory})
		if (err == nil) != (remedy == "") || err != nil && !strings.Contains(err.Error(), remedy) {
			t.Errorf("%s: got %v, want the remedy %q", line, err, remedy)
		}
	}
}
