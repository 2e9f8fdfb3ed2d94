package backup_test

import (
	"bytes"
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/buckettest"
)

// TestRestorePointsAreListedAndFound checks the order of the list, the lookup by name and by ID, and that invalid names are rejected.
func TestRestorePointsAreListedAndFound(t *testing.T) {
	ctx := context.Background()
	b := &buckettest.Memory{}
	location, err := backup.Create(ctx, b, nil)
	if err != nil {
		t.Fatal(err)
	}
	id := strings.Repeat("c", 40)
	at := func(name string, time int64, index uint64) backup.RestorePoint {
		return backup.RestorePoint{Name: name, Time: time, Shards: map[uint32]backup.Position{1: {Index: index, Term: 2}, 12: {Index: 9, Term: 1}}}
	}
	for _, m := range []backup.RestorePoint{at("deploy", 1_800_000_000_002, 7), at("a.b-c_d", 1_800_000_000_001, 6), at("deploy", 1_800_000_000_000, 5)} {
		for range 2 { // storing it again is a no-op
			if err := location.PutRestorePoint(ctx, id, &m); err != nil {
				t.Fatal(err)
			}
		}
	}
	list, err := location.RestorePoints(ctx, id)
	if err != nil || len(list) != 3 {
		t.Fatalf("want three restore points, got %v, %v", list, err)
	}
	for i, m := range list {
		if m.Shards[1].Index != uint64(5+i) {
			t.Errorf("restore point %d is %+v", i, m)
		}
	}
	for name, want := range map[string]int{"deploy": 2, list[0].ID(): 0, "a.b-c_d": 1} {
		if m, err := location.RestorePoint(ctx, id, name); err != nil || !reflect.DeepEqual(*m, list[want]) {
			t.Errorf("%s: %+v, %v", name, m, err)
		}
	}
	if _, err := location.RestorePoint(ctx, id, "none"); !errors.Is(err, backup.ErrNoRestorePoint) {
		t.Error(err)
	}
	for _, name := range []string{"", ".a", "-a", "a/b", "a b", "é", strings.Repeat("a", 65), "a\n"} {
		m := at(name, 1, 1)
		if err := location.PutRestorePoint(ctx, id, &m); !errors.Is(err, backup.ErrRestorePointName) {
			t.Errorf("%q: %v", name, err)
		}
	}
}

// TestDamagedRestorePointIsReported checks that the error names the damaged object, and that the other restore points are still
// listed.
func TestDamagedRestorePointIsReported(t *testing.T) {
	ctx := context.Background()
	b := &buckettest.Memory{}
	location, err := backup.Create(ctx, b, nil)
	if err != nil {
		t.Fatal(err)
	}
	id := strings.Repeat("c", 40)
	for _, name := range []string{"good", "bad"} {
		m := backup.RestorePoint{Name: name, Time: 1_800_000_000_000, Shards: map[uint32]backup.Position{1: {Index: 77, Term: 2}}}
		if err := location.PutRestorePoint(ctx, id, &m); err != nil {
			t.Fatal(err)
		}
	}
	name := id + "/marks/20270115T080000.000Z-bad.json"
	intact := b.Objects()[name]
	if intact == nil {
		t.Fatal("the restore point is not stored under the expected name")
	}
	for n := range intact {
		flipped := bytes.Clone(intact)
		flipped[n] ^= 1
		for what, object := range map[string][]byte{"truncated": intact[:n], "bit flip": flipped} {
			objects := b.Objects()
			objects[name] = object
			location, err := backup.OpenWithoutBackoff(ctx, buckettest.Of(objects))
			if err != nil {
				t.Fatal(err)
			}
			list, err := location.RestorePoints(ctx, id)
			if len(list) != 1 || list[0].Name != "good" || !errors.Is(err, backup.ErrDamaged) || !strings.Contains(err.Error(), name) {
				t.Fatalf("%s at byte %d: %v, %v", what, n, list, err)
			}
		}
	}
}
