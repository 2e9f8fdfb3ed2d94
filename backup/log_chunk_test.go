package backup_test

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/test/buckettest"
	"github.com/larder-db/larder/internal/test/long"
)

// TestArchivedLogRoundTrips stores entries of various sizes, and reads them back from the listed chunks.
func TestArchivedLogRoundTrips(t *testing.T) {
	long.Costly(t, "stores entries that exceed a log chunk")
	ctx := context.Background()
	b := &buckettest.Memory{}
	location, err := backup.Create(ctx, b, nil)
	if err != nil {
		t.Fatal(err)
	}
	random := rand.New(rand.NewPCG(1, 2))
	large := make([]byte, 2*backup.LogChunkSize+5)
	for i := range large {
		large[i] = byte(random.Uint32())
	}
	want := []backup.Entry{
		{Index: 7, Term: 2, Data: []byte("a")}, {Index: 8, Term: 2}, {Index: 9, Term: 3, Data: []byte{}},
		{Index: 10, Term: 3, Data: large}, {Index: 11, Term: 3, Data: large[:backup.LogChunkSize]}, {Index: 12, Term: 4, Data: []byte("b")},
	}
	header := backup.LogChunk{Cluster: strings.Repeat("c", 40), Shard: 3, Before: 1, Clock: 1_700_000_000_123}
	stored, err := location.PutLog(ctx, header, want)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := location.PutLog(ctx, header, want); err != nil || !reflect.DeepEqual(again, stored) {
		t.Errorf("storing the entries again: %v", err)
	}
	list, err := location.Log(ctx, header.Cluster, header.Shard)
	if err != nil || !reflect.DeepEqual(list, stored) {
		t.Fatalf("%v\nlisted %+v\nstored %+v", err, list, stored)
	}
	var got []backup.Entry
	before := header.Before
	for _, s := range list {
		entries, err := location.ReadLog(ctx, &s)
		if err != nil {
			t.Fatal(err)
		}
		if s.Piece > 1 {
			last := &got[len(got)-1]
			last.Data = append(bytes.Clone(last.Data), entries[0].Data...)
			continue
		}
		if s.Term != entries[0].Term || s.Before != before || s.Clock != header.Clock {
			t.Errorf("%+v does not follow term %d", s, before)
		}
		got, before = append(got, entries...), s.Term
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("the %d entries read differ from those stored", len(got))
	}
}

// TestDamagedLogChunkIsReported checks that the error names a truncated or corrupted chunk, that a missing one is an error, and that
// unrelated objects are not listed as chunks.
func TestDamagedLogChunkIsReported(t *testing.T) {
	ctx := context.Background()
	b := &buckettest.Memory{}
	location, err := backup.Create(ctx, b, nil)
	if err != nil {
		t.Fatal(err)
	}
	header := backup.LogChunk{Cluster: strings.Repeat("c", 40), Shard: 1, Before: 1}
	stored, err := location.PutLog(ctx, header, []backup.Entry{{Index: 1, Term: 1, Data: []byte("one")}, {Index: 2, Term: 1, Data: []byte("two")}})
	if err != nil {
		t.Fatal(err)
	}
	name := stored[0].Name()
	intact := b.Objects()[name]
	read := func(object []byte) error {
		objects := b.Objects()
		if objects[name] = object; object == nil {
			delete(objects, name)
		}
		location, err := backup.OpenWithoutBackoff(ctx, buckettest.Of(objects))
		if err != nil {
			t.Fatal(err)
		}
		_, err = location.ReadLog(ctx, &stored[0])
		return err
	}
	if err := read(intact); err != nil {
		t.Fatal(err)
	}
	for n := range intact {
		flipped := bytes.Clone(intact)
		flipped[n] ^= 1
		for what, object := range map[string][]byte{"truncated": intact[:n], "bit flip": flipped} {
			if err := read(object); !errors.Is(err, backup.ErrDamaged) && !errors.Is(err, backup.ErrNewer) || !strings.Contains(err.Error(), name) {
				t.Fatalf("%s at byte %d: %v", what, n, err)
			}
		}
	}
	if err := read(nil); !errors.Is(err, backup.ErrDamaged) {
		t.Errorf("missing: %v", err)
	}
	for _, other := range []string{"x.log", strings.Replace(name, "-1-1-", "-9-1-", 1)} {
		objects := b.Objects()
		objects[other[strings.LastIndex(other, "/")+1:]] = intact
		location, _ := backup.OpenWithoutBackoff(ctx, buckettest.Of(objects))
		if list, err := location.Log(ctx, header.Cluster, 1); err != nil || len(list) != 1 {
			t.Errorf("%s was listed as a chunk: %v, %v", other, list, err)
		}
	}
}
