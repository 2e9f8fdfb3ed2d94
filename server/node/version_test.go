package node

import (
	"runtime/debug"
	"testing"
)

func TestCommitOfBuild(t *testing.T) {
	checkout := []debug.BuildSetting{{Key: "vcs.revision", Value: "0123456789abcdef"}, {Key: "vcs.modified", Value: "true"}}
	for _, c := range []struct {
		version  string
		settings []debug.BuildSetting
		id       string
		changed  bool
	}{
		{"(devel)", nil, "", false},
		{"(devel)", checkout, "01234567", true},
		{"v0.4.0", nil, "", false},
		{"v0.0.0-20261226120000-abcdef012345", nil, "abcdef01", false},
		{"v0.4.1-0.20261226120000-abcdef012345", nil, "abcdef01", false},
	} {
		id, changed := commitOf(&debug.BuildInfo{Main: debug.Module{Version: c.version}, Settings: c.settings})
		if id != c.id || changed != c.changed {
			t.Errorf("%s: got %q, %v, want %q, %v", c.version, id, changed, c.id, c.changed)
		}
	}
}
