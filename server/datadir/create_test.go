package datadir

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestNewDirectoriesSurvivePowerLoss checks that a synced file in a new data directory survives a power loss, even if another program
// created the parent directories without syncing them.
func TestNewDirectoriesSurvivePowerLoss(t *testing.T) {
	for existing, from := range map[string]string{"none": "/", "some": "/srv/cache", "all": "/srv/cache/data"} {
		disk := vfs.NewCrashableMem()
		if err := disk.MkdirAll(from, 0o750); err != nil {
			t.Fatal(err)
		}
		if err := MakeDirSynced(disk, "/srv/cache/data"); err != nil {
			t.Fatal(err)
		}
		f, err := disk.Create("/srv/cache/data/log", vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}
		if err := f.Sync(); err != nil {
			t.Fatal(err)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
		d, err := disk.OpenDir("/srv/cache/data")
		if err != nil {
			t.Fatal(err)
		}
		if err := d.Sync(); err != nil {
			t.Fatal(err)
		}
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := disk.CrashClone(vfs.CrashCloneCfg{}).Stat("/srv/cache/data/log"); err != nil {
			t.Errorf("with %s of the directories created beforehand, the file is lost: %v", existing, err)
		}
	}
}
