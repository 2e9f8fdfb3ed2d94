package config

import (
	"strings"
	"testing"
)

func TestTooManyDatabasesAreLoweredWithAWarning(t *testing.T) {
	for line, wantWarnings := range map[string]int{"databases 128": 0, "databases 129": 1, "databases 1025": 1} {
		c, warnings, err := loadText(line)
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		if got := Lookup("databases").setting.get(c.Load()); got != "128" {
			t.Errorf("%s: CONFIG GET returns %s, want 128", line, got)
		}
		if len(warnings) != wantWarnings || wantWarnings > 0 && !strings.Contains(warnings[0].Reason, "at most 128") {
			t.Errorf("%s: got the warnings %v, want %d about the limit", line, warnings, wantWarnings)
		}
	}
	if _, _, err := loadText("databases 0"); err == nil {
		t.Error("databases 0 was accepted")
	}
}

func TestClusterModeKeepsItsDatabaseInTheBackups(t *testing.T) {
	if _, _, err := loadText("db-config 0 backup no"); err != nil {
		t.Error(err)
	}
	if _, _, err := loadText("db-config 0 backup no\ncluster-enabled yes"); err == nil || !strings.Contains(err.Error(), "the only database") {
		t.Errorf("got %v, want a refusal", err)
	}
}
