package transfer

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/psync"
)

const importModeOn = "CONFIG SET import-mode yes"

// startTarget starts a mock target whose import-mode is off. It stores the progress stage, unless that is empty, and
// rejects importers with refusal.
func startTarget(t *testing.T, stage, refusal string) *mock {
	t.Helper()
	return startMock(t, func(command string) string {
		switch {
		case command == "CLUSTER SLOTS":
			return "-ERR This instance has cluster support disabled\r\n"
		case command == "CLIENT IMPORT-SOURCE ON":
			return "-" + refusal + "\r\n"
		case strings.HasPrefix(command, "IMPORT.GET") && stage == "":
			return "$-1\r\n"
		case strings.HasPrefix(command, "IMPORT.GET"):
			return fmt.Sprintf("$%d\r\n%s\r\n", len(stage), stage)
		}
		return "+OK\r\n"
	})
}

// TestResumingNeverUndoesCancellation checks that retrying or resuming a REPLICAOF import fails, without switching import-mode on again,
// if CONFIG SET import-mode no has just cancelled the import.
func TestResumingNeverUndoesCancellation(t *testing.T) {
	source := startMock(t, func(string) string { return "-LOADING Redis is loading the dataset in memory\r\n" })
	path := "redis://" + source.address
	copying := psync.Stage{Source: path + WithinMark, Alone: true}
	following := copying
	following.History = strings.Repeat("a", 40)
	for _, c := range []struct {
		name, stage string
		want        error
	}{
		{"the stage is deleted", "", errImportLost},
		{"the stage of a copy is about to be deleted", copying.String(), errNotImporting},
		{"the stage of a stream is about to be deleted", following.String(), errNotImporting},
	} {
		t.Run(c.name, func(t *testing.T) {
			target := startTarget(t, c.stage, psync.ImportGivenUp)
			_, err := Follow{
				Import: Import{Path: path, To: target.address, Existing: Refuse},
				From:   source.address, Spool: t.TempDir(), Within: true, Resumes: true, Stays: func() bool { return true },
			}.Run(t.Context(), t.Context())
			if !errors.Is(err, c.want) {
				t.Errorf("got %v, want %v", err, c.want)
			}
			if target.heardOf(importModeOn) {
				t.Error("import-mode was switched on again")
			}
		})
	}
}

// TestImportersRestoreTheModeOnlyAfterARestart checks that an importer switches import-mode on again if the target lost it in a restart,
// but not if the import was cancelled. In both cases the target still stores the import's progress.
func TestImportersRestoreTheModeOnlyAfterARestart(t *testing.T) {
	stage := psync.Stage{Source: "redis://old:6379"}
	for refusal, restores := range map[string]bool{"ERR Server is not in import mode": true, psync.ImportGivenUp: false} {
		target := startTarget(t, stage.String(), refusal)
		if err := target.dial(t).enterImporterMode(); err == nil {
			t.Errorf("%s: the refusal was not reported", refusal)
		}
		if got := target.heardOf(importModeOn); got != restores {
			t.Errorf("%s: import-mode switched on: %t, want %t", refusal, got, restores)
		}
	}
}
