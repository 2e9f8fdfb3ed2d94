package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRewriteHidesNewDirectivesUntilTheFinalization(t *testing.T) {
	file := filepath.Join(t.TempDir(), "larder.conf")
	if err := os.WriteFile(file, []byte("port 7000\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	newDirectives["finalize-after"] = since015
	defer delete(newDirectives, "finalize-after")
	previous := "86400"
	for _, step := range []struct{ value, prefix string }{{"never", since015}, {"5", since015}, {"5", ""}} {
		c, _, err := Load(Options{Args: []string{file}, Memory: 1 << 30})
		if err != nil {
			t.Fatal(err)
		}
		if got := c.Load().Text("finalize-after"); got != previous {
			t.Errorf("loaded %q, want %q", got, previous)
		}
		previous = step.value
		c.AllowRollback(step.prefix != "")
		if err := c.Set([]Pair{{Name: "finalize-after", Value: step.value}}, true); err != nil {
			t.Fatal(err)
		}
		if err := c.Rewrite(); err != nil {
			t.Fatal(err)
		}
		want := "port 7000\n" + rewriteSignature + "\n" + step.prefix + "finalize-after " + step.value + "\n"
		if got, err := os.ReadFile(file); string(got) != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}

func TestLinesOfLaterReleasesAreComments(t *testing.T) {
	file := filepath.Join(t.TempDir(), "larder.conf")
	for release, want := range map[string]string{"0.9.0": "5", "0.10.0": "5", "0.100.0": "86400", "1.0.0": "86400"} {
		if err := os.WriteFile(file, []byte("#since-"+release+" finalize-after 5\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		c, _, err := Load(Options{Args: []string{file}, Memory: 1 << 30})
		if err != nil {
			t.Fatal(err)
		}
		if got := c.Load().Text("finalize-after"); got != want {
			t.Errorf("with the prefix of %s: loaded %q, want %q", release, got, want)
		}
	}
}

func TestRewriteRemovesThePrefixesOfEarlierReleases(t *testing.T) {
	file := filepath.Join(t.TempDir(), "larder.conf")
	if err := os.WriteFile(file, []byte("#since-0.9.0 finalize-after never\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c, _, err := Load(Options{Args: []string{file}, Memory: 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	c.AllowRollback(true)
	if err := c.Rewrite(); err != nil {
		t.Fatal(err)
	}
	const want = "finalize-after never\n"
	if got, err := os.ReadFile(file); string(got) != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestRewriteHidesNewValuesFromThePreviousRelease(t *testing.T) {
	newValues["protected-mode"] = struct{ value, prefix string }{"private", since015}
	defer delete(newValues, "protected-mode")
	for _, c := range []struct {
		line   string
		marked bool
		want   string
	}{
		{"protected-mode private", true, since015 + "protected-mode private"},
		{since015 + "protected-mode yes", true, "protected-mode yes"},
		{since015 + "protected-mode private", false, "protected-mode private"},
	} {
		if got := markNewDirectives(c.line, c.marked); got != c.want {
			t.Errorf("%q with marked = %t: got %q, want %q", c.line, c.marked, got, c.want)
		}
	}
}

// CONFIG REWRITE of earlier releases has written these lines.
func TestRemovedDirectivesAreAcceptedOnlyInFiles(t *testing.T) {
	const text = "#since-0.10.0 unknown-outcome close\ncluster-forward-pipelines no\n"
	c, warnings, err := Load(Options{Memory: 1 << 30, Args: []string{"-"}, Stdin: strings.NewReader(text)})
	if err != nil || len(warnings) != 2 {
		t.Fatalf("got %v and the warnings %q, want two warnings", err, warnings)
	}
	for name, value := range map[string]string{"unknown-outcome": "close", "cluster-forward-pipelines": "no"} {
		if got := c.Get(name); len(got) > 0 {
			t.Errorf("CONFIG GET %s returns %v", name, got)
		}
		if c.Set([]Pair{{Name: name, Value: value}}, true) == nil {
			t.Errorf("CONFIG SET accepts %s", name)
		}
	}
}
