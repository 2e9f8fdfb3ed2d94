package settings

import (
	"context"
	"log/slog"
	"maps"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
)

// fakeMetadata is the part of a Cluster that a node without changes uses.
type fakeMetadata struct {
	Cluster
	policy string
}

func (m *fakeMetadata) CatchUp(context.Context) bool { return true }

func (m *fakeMetadata) View() *metadata.View {
	return &metadata.View{Metadata: &metadata.Cluster{Settings: map[string]string{"maxmemory-policy": m.policy}}}
}

func TestOldCheckpointDoesNotUndoAChange(t *testing.T) {
	dir := t.TempDir()
	c, _, err := config.Load(config.Options{Args: []string{"--dir", dir}, Memory: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	applied, err := datadir.OpenApplied(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := applied.Update(func(f *datadir.AppliedFiles) {
		f.Directives, f.InForce = c.Declared().Shared(), map[string]string{"maxmemory-policy": "volatile-ttl"}
	}); err != nil {
		t.Fatal(err)
	}
	if err := Preload(c, applied.Load(), true); err != nil {
		t.Fatal(err)
	}
	meta := &fakeMetadata{policy: "allkeys-random"}
	m := New(c, meta, applied, slog.New(slog.DiscardHandler))
	m.Start(t.Context(), false, false)
	if got := c.Load().Text("maxmemory-policy"); got != "volatile-ttl" {
		t.Errorf("without a leader, the policy is %s, want volatile-ttl", got)
	}
	meta.policy = "allkeys-lfu"
	m.catchUp(t.Context())
	if got := c.Load().Text("maxmemory-policy"); got != meta.policy {
		t.Errorf("with a leader, the policy is %s, want %s", got, meta.policy)
	}
}

// storingMetadata is a Cluster that commits each change at once.
type storingMetadata struct {
	Cluster
	md metadata.Cluster
}

func (m *storingMetadata) Directives() []metadata.Directive         { return nil }
func (m *storingMetadata) SpreadSettings(context.Context, [][]byte) {}

func (m *storingMetadata) OthersDirectives(context.Context) ([][]metadata.Directive, error) {
	return nil, nil
}

func (m *storingMetadata) View() *metadata.View {
	return &metadata.View{Metadata: &m.md}
}

func (m *storingMetadata) ChangeSettings(_ context.Context, o metadata.ChangeSettings) error {
	maps.Copy(m.md.Settings, o.Values)
	return nil
}

func (m *storingMetadata) CatchUp(context.Context) bool { return true }

func (m *storingMetadata) RecordFileEdits(_ context.Context, edits map[string]metadata.FileEdit) (err error) {
	if m.md.Level() >= metadata.FileHistoryLevel {
		m.md, err = metadata.RecordFileEdits{Edits: edits}.Apply(m.md)
	}
	return err
}

// TestRestartsChangeNoSettingBack starts two nodes in turn. A step is a node and the value in its files, a CONFIG SET, or
// the stop of a node.
func TestRestartsChangeNoSettingBack(t *testing.T) {
	for _, c := range []struct{ name, directive, steps, want string }{
		{"second node finds the edit later", "backup-interval", "0:1 1:1 0:2 set:3 1:2", "3"},
		{"second node has missed two edits", "backup-interval", "0:1 1:1 0:2 0:3 1:2", "3"},
		{"changed back", "backup-interval", "0:1 1:1 0:2 1:2 1:1", "1"},
		{"changed back, and found later", "backup-interval", "0:1 1:1 0:2 1:2 0:1 set:3 1:1", "3"},
		{"bulk load", "appendfsync", "0:always 1:always set:no 1:always", "always"},
		{"bulk load beside a weaker file", "appendfsync", "0:everysec 1:everysec set:no 1:everysec", "everysec"},
		{"safer command", "appendfsync", "0:everysec 1:everysec set:always 1:everysec", "always"},
		{"safer command during a stop", "appendfsync", "0:everysec 1:everysec set:no stop:0 set:always 0:everysec", "always"},
		{"restart during a rolling change", "appendfsync", "0:always 1:always 0:no 1:always 1:no", "no"},
	} {
		for _, hasLeader := range []bool{true, false} {
			node := metadata.Node{FeatureLevel: metadata.FileHistoryLevel}
			meta := &storingMetadata{md: metadata.Cluster{Nodes: []metadata.Node{node, node}, Settings: map[string]string{}}}
			running := map[string]*Manager{}
			var m, stopped *Manager
			for step := range strings.FieldsSeq(c.steps) {
				who, value, _ := strings.Cut(step, ":")
				if who == "stop" {
					stopped = running[value]
				} else if who != "set" {
					m = restart(t, running[who], meta, hasLeader, "--"+c.directive, value)
					running[who] = m
				} else if err := m.Set([]config.Pair{{Name: c.directive, Value: value}}, true); err != nil {
					t.Fatal(err)
				}
				for _, other := range running {
					if other != stopped {
						other.Take()
					}
				}
			}
			for who, m := range running {
				if got := m.config.Load().Text(c.directive); got != c.want {
					t.Errorf("%s, with a leader at each start: %t: node %s has %s, want %s", c.name, hasLeader, who, got, c.want)
				}
			}
		}
	}
}

// restart starts a node on the data directory of stopped, or on a new one if that is nil.
func restart(t *testing.T, stopped *Manager, meta Cluster, hasLeader bool, args ...string) *Manager {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	if stopped == nil {
		dir := t.TempDir()
		check(datadir.MarkNothingApplied(dir))
		applied, err := datadir.OpenApplied(dir)
		check(err)
		stopped = &Manager{applied: applied}
	}
	loaded, _, err := config.Load(config.Options{Args: args, Memory: 1 << 30})
	check(err)
	check(Preload(loaded, stopped.applied.Load(), true))
	m := New(loaded, meta, stopped.applied, slog.New(slog.DiscardHandler))
	m.Start(t.Context(), false, hasLeader)
	m.catchUp(t.Context())
	check(m.storePending(t.Context()))
	return m
}

// TestOmittedDirectives starts a node with each of several values of a directive. "-" omits it, and "set" begins a CONFIG SET.
func TestOmittedDirectives(t *testing.T) {
	for _, c := range []struct {
		name, directive string
		nodes           int
		steps           []string
		want            string
		warns           bool // in the last step
	}{
		{name: "missing", directive: "backup-to", nodes: 3, steps: []string{"/a", "-", "-"}, want: "/a", warns: true},
		{name: "missing on a single node", directive: "backup-to", nodes: 1, steps: []string{"/a", "-"}, want: ""},
		{name: "empty in the file", directive: "backup-to", nodes: 3, steps: []string{"/a", "-", `""`}, want: ""},
		{name: "outdated one returns", directive: "backup-interval", nodes: 3, steps: []string{"1", "set 2", "-", "1"}, want: "2"},
		{name: "reset", directive: "overflow", nodes: 3, steps: []string{"no", "-", "set yes", "-"}, want: "yes"},
		{name: "reset and added again", directive: "overflow", nodes: 3, steps: []string{"no", "-", "set yes", "no"}, want: "no"},
		{name: "default added", directive: "overflow", nodes: 3, steps: []string{"-", "set no", "yes"}, want: "yes"},
		{name: "default unchanged", directive: "overflow", nodes: 3, steps: []string{"yes", "set no", "yes"}, want: "no"},
		{name: "durability returns after a command", directive: "appendfsync", nodes: 1, steps: []string{"-", "set no", "-"}, want: "always"},
		{name: "durability returns", directive: "appendfsync", nodes: 3, steps: []string{"everysec", "-"}, want: "always"},
	} {
		dir := t.TempDir()
		if err := datadir.MarkNothingApplied(dir); err != nil {
			t.Fatal(err)
		}
		applied, err := datadir.OpenApplied(dir)
		if err != nil {
			t.Fatal(err)
		}
		meta := &storingMetadata{md: metadata.Cluster{Nodes: make([]metadata.Node, c.nodes), Settings: map[string]string{}}}
		var m *Manager
		var log strings.Builder
		var preloaded string
		for _, step := range c.steps {
			log.Reset()
			if value, isSet := strings.CutPrefix(step, "set "); isSet {
				if err := m.Set([]config.Pair{{Name: c.directive, Value: value}}, true); err != nil {
					t.Fatal(err)
				}
				continue
			}
			text := c.directive + " " + step
			if step == "-" {
				text = ""
			}
			loaded, _, err := config.Load(config.Options{Args: []string{"-"}, Stdin: strings.NewReader(text), Memory: 1 << 30})
			if err == nil {
				err = Preload(loaded, applied.Load(), c.nodes > 1)
			}
			if err != nil {
				t.Fatal(err)
			}
			preloaded = loaded.Load().Text(c.directive)
			m = New(loaded, meta, applied, slog.New(slog.NewTextHandler(&log, nil)))
			m.Start(t.Context(), false, true)
		}
		if got := m.config.Load().Text(c.directive); got != c.want || preloaded != c.want {
			t.Errorf("%s: %s is %q, and %q before the data is open; want %q", c.name, c.directive, got, preloaded, c.want)
		}
		if got := strings.Contains(log.String(), "CONFIG SET"); got != c.warns {
			t.Errorf("%s: the log is %q, want a warning: %t", c.name, log.String(), c.warns)
		}
	}
}
