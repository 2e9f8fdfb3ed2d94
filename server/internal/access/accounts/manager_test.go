package accounts

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/internal/access/acl"
)

// fakeMetadata is a Cluster of one node.
type fakeMetadata struct {
	users  *metadata.Users
	view   *metadata.View
	spread int
}

func (m *fakeMetadata) Users() *metadata.Users                               { return m.users }
func (m *fakeMetadata) View() *metadata.View                                 { return m.view }
func (m *fakeMetadata) LatestUsers(context.Context) (*metadata.Users, error) { return m.users, nil }
func (m *fakeMetadata) SpreadSettings(context.Context, [][]byte)             { m.spread++ }

func (m *fakeMetadata) ChangeUsers(_ context.Context, change func(*metadata.Users) (*metadata.ChangeUsers, error)) (*metadata.Users, error) {
	o, err := change(m.users)
	if o == nil {
		return m.users, err
	}
	list := slices.Clone(m.users.List)
	for _, line := range o.Set {
		list = slices.DeleteFunc(list, func(u metadata.User) bool { return storedName(u) == storedName(metadata.User{Line: line}) })
		list = append(list, metadata.User{Line: line, Born: 1})
	}
	list = slices.DeleteFunc(list, func(u metadata.User) bool { return slices.Contains(o.Remove, storedName(u)) })
	slices.SortFunc(list, func(a, b metadata.User) int { return slices.Compare(a.Line, b.Line) })
	m.users = &metadata.Users{Version: m.users.Version + 1, List: list}
	return m.users, nil
}

func (m *fakeMetadata) RecordFileEdits(_ context.Context, edits map[string]metadata.FileEdit) (err error) {
	if m.view != nil && m.view.Level >= metadata.FileHistoryLevel {
		*m.view.Metadata, err = metadata.RecordFileEdits{Edits: edits}.Apply(*m.view.Metadata)
	}
	return err
}

func openApplied(t *testing.T, dir string) *datadir.Applied {
	applied, err := datadir.OpenApplied(dir)
	if err != nil {
		t.Fatal(err)
	}
	return applied
}

func newManager(t *testing.T, args ...string) (*Manager, *fakeMetadata) {
	meta := &fakeMetadata{users: &metadata.Users{Version: 1}}
	dir := t.TempDir()
	if err := datadir.MarkNothingApplied(dir); err != nil {
		t.Fatal(err)
	}
	registry := newRegistry(t, args...)
	registry.applyUsers(meta.users)
	return &Manager{Accounts: registry, Cluster: meta, Applied: openApplied(t, dir), Log: slog.New(slog.DiscardHandler), Enforce: func() {}}, meta
}

func TestUnchangedFileDoesNotUndoLaterChanges(t *testing.T) {
	m, meta := newManager(t)
	apply := func(text string) {
		t.Helper()
		if _, err := m.applyACLFile(t.Context(), text); err != nil {
			t.Fatal(err)
		}
	}
	const file = "user default on >secret\nuser ann on >a\n"
	apply(file)
	list := func() []*acl.User { return m.Accounts.ListNamed([]string{"ann"}) }
	if err := m.Change(t.Context(), list, func([]*acl.User) ([]*acl.User, error) { return nil, nil }); err != nil {
		t.Fatal(err)
	}
	if apply(file); m.Accounts.Find("ann") != nil || meta.spread != 2 {
		t.Errorf("after %d changes, ann is %v; want two changes, and ann deleted", meta.spread, m.Accounts.Find("ann"))
	}
	if apply("user bob on >b\n"); m.Accounts.Find("bob") == nil || m.Accounts.Default().Open() {
		t.Error("a file without the default user was not applied, or has removed that user's password")
	}
}

func TestSavingTheFileDoesNotOpenTheDefaultUser(t *testing.T) {
	m, _ := newManager(t, "--aclfile", filepath.Join(t.TempDir(), "users.acl"))
	for _, isDeclared := range []bool{false, true} {
		if isDeclared {
			if _, err := m.applyACLFile(t.Context(), "user default on nopass ~* &* +@all\n"); err != nil {
				t.Fatal(err)
			}
		}
		if err := m.SaveFile(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := m.LoadFile(t.Context()); err != nil {
			t.Fatal(err)
		}
		id := m.Accounts.Connect(OtherMachine, nil)
		if isOpen := !id.MustLogIn(); isOpen != isDeclared {
			t.Errorf("the default user is declared: %t, and open to other machines: %t", isDeclared, isOpen)
		}
	}
}

func TestRequirepassChangesAStoredDefaultUser(t *testing.T) {
	m, meta := newManager(t)
	if _, err := m.applyACLFile(t.Context(), "user default on >old\n"); err != nil {
		t.Fatal(err)
	}
	if err := m.SetConfig([]config.Pair{{Name: "requirepass", Value: "new"}}, true, m.Accounts.config.Set); err != nil {
		t.Fatal(err)
	}
	if u := m.Accounts.Default(); !u.MayLogIn([]byte("new")) || u.MayLogIn([]byte("old")) || meta.spread != 2 {
		t.Errorf("after %d changes the default user is %v, want only the new password", meta.spread, u)
	}
}

// TestStartAppliesWhatHasChanged starts a node twice, and changes the password in between.
func TestStartAppliesWhatHasChanged(t *testing.T) {
	const declared = "--user|default on >declared"
	for _, c := range []struct {
		name, first, set, second string
		previous                 string // set together with the password
		joined, upgraded         bool
		want                     string
	}{
		{name: "unchanged", first: "--requirepass|old", set: "set", second: "--requirepass|old", want: "set"},
		{name: "replaced", first: "--requirepass|old", set: "set", second: "--requirepass|new", want: "new"},
		{name: "added", first: "", set: "", second: "--requirepass|new", want: "new"},
		{name: "removed", first: "--requirepass|old", set: "old", second: "", want: "any"},
		{name: "outdated one removed", first: "--requirepass|old", set: "set", second: "", want: "set"},
		{name: "removed during a rotation", first: "--requirepass|old", set: "set", previous: "old", second: "", want: "set"},
		{name: "rotation begun", first: "--requirepass|old", set: "old", second: "--requirepass|new|--requirepass-previous|old", want: "old new"},
		{name: "rotation ended", first: "--requirepass|new|--requirepass-previous|old", set: "set", second: "--requirepass|new", want: "set"},
		{name: "another user added", first: declared, set: "set", second: declared + "|--user|ann on", want: "set"},
		{name: "declaration removed", first: declared, set: "set", second: "", want: "set"},
		{name: "password beside a declaration", first: declared, set: "set", second: declared + "|--requirepass|new", want: "new"},
		{name: "moved into a declaration", first: declared + "|--requirepass|old", set: "old", second: declared, want: "declared"},
		{name: "joined", first: "", set: "set", second: "--requirepass|old", joined: true, want: "set"},
		{name: "upgraded", first: "", set: "set", second: "--requirepass|old", upgraded: true, want: "set"},
		{name: "upgraded while open", first: "", set: "", second: "--requirepass|new", upgraded: true, want: "new"},
	} {
		m, meta := newManager(t)
		meta.view = &metadata.View{Metadata: &metadata.Cluster{}}
		start := func(args string, joined bool) {
			m.Accounts = newRegistry(t, strings.FieldsFunc(args, func(r rune) bool { return r == '|' })...)
			if err := m.Start(t.Context(), joined, true); err != nil {
				t.Fatalf("%s: %v", c.name, err)
			}
		}
		start(c.first, false)
		pairs := []config.Pair{{Name: "requirepass", Value: c.set}}
		if c.previous != "" {
			pairs = append(pairs, config.Pair{Name: "requirepass-previous", Value: c.previous})
		}
		if err := m.SetConfig(pairs, true, m.Accounts.config.Set); err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		if c.upgraded {
			m.Applied = openApplied(t, t.TempDir())
		}
		start(c.second, c.joined)
		u := m.Accounts.Default()
		accepted := slices.DeleteFunc([]string{"declared", "old", "set", "new"}, func(p string) bool { return !u.MayLogIn([]byte(p)) })
		if u.AnyPassword() {
			accepted = []string{"any"}
		}
		if got := strings.Join(accepted, " "); got != c.want {
			t.Errorf("%s: the passwords are %q, want %q", c.name, got, c.want)
		}
	}
}

// TestOmittedItemsDoNotWeakenACluster starts a node with each of several files. A step that begins with "set" is a CONFIG SET requirepass.
func TestOmittedItemsDoNotWeakenACluster(t *testing.T) {
	const old, ann, open = "requirepass old", "user ann on", "user default on nopass ~* &* +@all"
	for _, c := range []struct {
		name  string
		nodes int
		steps []string
		want  string // the passwords and the users
		warns string // in the last step
	}{
		{name: "missing", nodes: 3, steps: []string{old, "", ""}, want: "old", warns: "CONFIG SET"},
		{name: "missing on a single node", nodes: 1, steps: []string{old + "\n" + ann, ""}, want: "any"},
		{name: "empty variable", nodes: 3, steps: []string{old, "LARDER_CONF_REQUIREPASS="}, want: "old", warns: "CONFIG SET"},
		{name: "empty argument", nodes: 3, steps: []string{old, "--requirepass"}, want: "old", warns: "CONFIG SET"},
		{name: "empty in the file", nodes: 3, steps: []string{old, "", `requirepass ""`}, want: "any"},
		{name: "missing beside an open user", nodes: 3, steps: []string{open, open + "\n" + old, open}, want: "old", warns: "CONFIG SET"},
		{name: "outdated one returns", nodes: 3, steps: []string{old, "set new", "", old}, want: "new"},
		{name: "removed and added again", nodes: 3, steps: []string{old, "", "set", old}, want: "old"},
		{name: "moved into a declaration", nodes: 3, steps: []string{old, "user default on >new"}, want: "new"},
		{name: "rotation ended", nodes: 3, steps: []string{"requirepass new\nrequirepass-previous old", "requirepass new"}, want: "new"},
		{name: "all users missing", nodes: 3, steps: []string{ann, ""}, want: "any ann", warns: "ACL DELUSER"},
		{name: "one user removed", nodes: 3, steps: []string{ann + "\nuser bob on", "user bob on"}, want: "any bob"},
		{name: "emptied aclfile", nodes: 3, steps: []string{ann, "aclfile " + os.DevNull}, want: "any"},
	} {
		m, meta := newManager(t)
		meta.view = &metadata.View{Metadata: &metadata.Cluster{Nodes: make([]metadata.Node, c.nodes)}}
		var log strings.Builder
		m.Log = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		for _, step := range c.steps {
			log.Reset()
			var err error
			if password, isSet := strings.CutPrefix(step, "set"); isSet {
				err = m.SetConfig([]config.Pair{{Name: "requirepass", Value: strings.TrimSpace(password)}}, true, m.Accounts.config.Set)
			} else {
				m.Accounts = NewRegistry(loadSource(t, step), m.Accounts.commands, "", func() {})
				err = m.Start(t.Context(), false, true)
			}
			if err != nil {
				t.Fatalf("%s: %v", c.name, err)
			}
			m.Follow(t.Context())
		}
		u := m.Accounts.Default()
		state := slices.DeleteFunc([]string{"old", "new"}, func(p string) bool { return !u.MayLogIn([]byte(p)) })
		if u.AnyPassword() {
			state = []string{"any"}
		}
		state = append(state, slices.DeleteFunc([]string{"ann", "bob"}, func(name string) bool { return m.Accounts.Find(name) == nil })...)
		if got := strings.Join(state, " "); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
		if got := log.String(); !strings.Contains(got, c.warns) || c.warns == "" && got != "" {
			t.Errorf("%s: the warnings are %q, want %q", c.name, got, c.warns)
		}
	}
}

// loadSource loads an environment variable, an option with an empty value, or the text of a file.
func loadSource(t *testing.T, source string) *config.Config {
	o := config.Options{Args: []string{"-"}, Memory: 1 << 30}
	switch {
	case strings.HasPrefix(source, config.EnvironmentPrefix):
		o.Environ = []string{source}
	case strings.HasPrefix(source, "--"):
		o.Args = []string{source, ""}
	default:
		o.Stdin = strings.NewReader(source)
	}
	c, _, err := config.Load(o)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestEachEditIsAppliedOnce starts two nodes with the same files in turn. A step is a node and its password, or a command.
func TestEachEditIsAppliedOnce(t *testing.T) {
	for _, c := range []struct{ name, steps, want string }{
		{"second node finds the edit later", "0:a 1:a 0:b set:c 1:b", "c"},
		{"second node has missed two edits", "0:a 1:a 0:b 0:c 1:b", "c"},
		{"changed back", "0:a 1:a 0:b 1:b 1:a", "a"},
		{"changed back, and found later", "0:a 1:a 0:b 1:b 0:a set:c 1:a", "c"},
		{"changed back and forth", "0:a 1:a 0:b 0:a 1:b", "b"},
	} {
		for _, form := range []string{"--requirepass|", "--user|default on >"} {
			first, meta := newManager(t)
			second, _ := newManager(t)
			second.Cluster = meta
			node := metadata.Node{FeatureLevel: metadata.FileHistoryLevel}
			meta.view = &metadata.View{Level: node.FeatureLevel, Metadata: &metadata.Cluster{Nodes: []metadata.Node{node, node}}}
			m := first
			for step := range strings.FieldsSeq(c.steps) {
				var err error
				if who, password, _ := strings.Cut(step, ":"); who == "set" {
					err = m.SetConfig([]config.Pair{{Name: "requirepass", Value: password}}, true, m.Accounts.config.Set)
				} else {
					m = map[string]*Manager{"0": first, "1": second}[who]
					m.Accounts = newRegistry(t, strings.Split(form+password, "|")...)
					err = m.Start(t.Context(), false, true)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			for _, password := range []string{"a", "b", "c"} {
				if got := m.Accounts.Default().MayLogIn([]byte(password)); got != (password == c.want) {
					t.Errorf("%s, with %s: the password %s works: %t; want only %s", c.name, form, password, got, c.want)
				}
			}
		}
	}
}
