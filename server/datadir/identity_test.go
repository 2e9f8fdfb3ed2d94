package datadir

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// TestIdentityRoundTrip checks that an empty directory has no identity, and that a saved identity loads unchanged.
func TestIdentityRoundTrip(t *testing.T) {
	dir := t.TempDir()
	if _, ok, err := LoadIdentity(dir); ok || err != nil {
		t.Fatalf("an empty directory: got %v, %v; want no identity", ok, err)
	}
	want := Identity{Node: RandomHex(), Cluster: RandomHex(), Seed: 1<<64 - 1, Founder: true, Members: []string{"127.0.0.1:1"}}
	if err := want.Save(dir); err != nil {
		t.Fatal(err)
	}
	got, ok, err := LoadIdentity(dir)
	if !ok || err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, %v, %v; want %+v", got, ok, err, want)
	}
}

// TestDamagedIdentityIsRefused checks that an empty, malformed or incomplete identity file is an error. The directory must not be
// treated as new and get another identity.
func TestDamagedIdentityIsRefused(t *testing.T) {
	for _, text := range []string{"", "{", `{"node":"abc"}`, `{"node":"` + strings.Repeat("a", 40) + `","cluster":"x"}`, `{"nodes":1}`} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, IdentityFile), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if id, ok, err := LoadIdentity(dir); err == nil {
			t.Errorf("%q: got %+v, %v; want an error", text, id, ok)
		}
	}
}

// TestIdentitySurvivesDamageToEitherFile checks that the identity still loads after any bit flip or truncation in either
// node.json or its copy.
func TestIdentitySurvivesDamageToEitherFile(t *testing.T) {
	dir := t.TempDir()
	want := Identity{Node: RandomHex(), Cluster: RandomHex(), Seed: 1234567, Founder: true}
	if err := want.Save(dir); err != nil {
		t.Fatal(err)
	}
	files, _ := want.files()
	for _, f := range files {
		for at := range f.content {
			flipped := slices.Clone(f.content)
			flipped[at] ^= 1 << (at % 8)
			for _, content := range [][]byte{flipped, f.content[:at], f.content} {
				if err := os.WriteFile(filepath.Join(dir, f.name), content, 0o600); err != nil {
					t.Fatal(err)
				}
				if got, ok, err := LoadIdentity(dir); !ok || err != nil || !reflect.DeepEqual(got, want) {
					t.Fatalf("%s is %q: got %+v, %v, %v", f.name, content, got, ok, err)
				}
			}
		}
	}
}

// TestOutdatedCopyOfTheIdentityIsIgnored checks that node.json takes precedence over its copy. An earlier release updates node.json
// without updating the copy.
func TestOutdatedCopyOfTheIdentityIsIgnored(t *testing.T) {
	dir, id := t.TempDir(), Identity{Node: RandomHex(), Cluster: RandomHex()}
	if err := id.Save(dir); err != nil {
		t.Fatal(err)
	}
	id.Cluster = RandomHex()
	files, _ := id.files()
	if err := os.WriteFile(filepath.Join(dir, IdentityFile), files[0].content, 0o600); err != nil {
		t.Fatal(err)
	}
	if got, _, err := LoadIdentity(dir); err != nil || got.Cluster != id.Cluster {
		t.Errorf("got cluster %s, want %s: %v", got.Cluster, id.Cluster, err)
	}
}
