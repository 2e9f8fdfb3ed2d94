package transfer

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/psync"
	"github.com/larder-db/larder/lardertest"
)

// storeFollowingStage claims database 2 of a new server, and returns the importer that would own that claim.
func storeFollowingStage(t *testing.T) *follower {
	d := Dialer{location: stageLocation{claimed: true, db: 2}}
	f := &follower{Follow: &Follow{Import: Import{To: lardertest.Start(t).Addr(), Path: "redis://source", Dialer: d}}, importDialer: d}
	f.importDialer.Importing = true
	var err error
	if f.target, err = Connect(&f.Dialer, f.To); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.target.Close)
	stage := psync.Stage{Source: f.Path, Position: psync.Position{History: strings.Repeat("a", 40), Offset: 7}}
	if err := f.advanceStage(&stage, nil); err != nil {
		t.Fatal(err)
	}
	f.claims = f.newDatabaseClaims(nil)
	f.masters = []*master{{}}
	return f
}

func TestFinishFailsIfTheImportDivergesAfterItsRequest(t *testing.T) {
	t.Parallel()
	f := storeFollowingStage(t)
	var revokeErr error
	var importer sync.WaitGroup
	importer.Go(func() {
		f.awaitFinish(t.Context(), func() {})
		revokeErr = f.revokeStage()
	})
	t.Cleanup(importer.Wait)
	if _, err := (Finish{To: f.To, Dialer: f.Dialer}).Run(); !errors.Is(err, errImportFailed) {
		t.Fatalf("Finish returned %v, want errImportFailed", err)
	}
	if importer.Wait(); revokeErr != nil {
		t.Error(revokeErr)
	}
}

func TestFinishesOfOneSourceExcludeEachOther(t *testing.T) {
	t.Parallel()
	from, do := startRedis(t)
	f := storeFollowingStage(t)
	o := Finish{To: f.To, Dialer: f.Dialer, Pause: true, From: from, Source: viaSocket(from)}
	first, err := o.dialMasters(&f.stage)
	if err != nil {
		t.Fatal(err)
	}
	defer first[0].close()
	if err := o.excludeOtherFinishes(first); err != nil {
		t.Fatal(err)
	}
	if _, err := o.Run(); !errors.Is(err, errOtherFinish) {
		t.Errorf("the second returned %v, want errOtherFinish", err)
	}

	do("ACL SETUSER default -client|setname")
	if _, err := o.Run(); !errors.Is(err, errOtherFinish) {
		t.Errorf("one without a name returned %v, want errOtherFinish", err)
	}
	do("ACL SETUSER default -client|list")
	if _, err := o.Run(); !errors.Is(err, ErrRefused) {
		t.Errorf("without CLIENT LIST: got %v, want a refusal", err)
	}
	ofOneDatabase := f.stage
	ofOneDatabase.Databases = "0:2"
	wantError(t, checkPauseScope(first, &ofOneDatabase), "whether other databases are in use")

	// Without the check, one that comes too late must keep the pause of the other.
	o.PausesOthers = true
	if err := errors.Join(o.excludeOtherFinishes(first), f.endImport()); err != nil {
		t.Fatal(err)
	}
	first[0].wasWritable = true
	err = o.pauseAndDrain(f.target, first, time.Now().Add(time.Minute))
	wantError(t, unpauseAfterError(first, time.Now(), err), "was not unpaused")
}
