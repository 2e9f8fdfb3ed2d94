package datadir

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestFoldersOutliveALossOfPower: what is synced in a new data folder is there afterwards, whoever has made the folders above it.
func TestFoldersOutliveALossOfPower(t *testing.T) {
	for made, from := range map[string]string{"none": "/", "some": "/srv/cache", "all": "/srv/cache/data"} {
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
			t.Errorf("where %s of the folders were there: %v", made, err)
		}
	}
}
