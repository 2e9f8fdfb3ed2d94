package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/sys/fsutil"
	"github.com/larder-db/larder/internal/test/crashtest"
	"github.com/larder-db/larder/internal/test/damage"
	"github.com/larder-db/larder/internal/test/long"
)

// newTransferSource returns a store with value files, dictionaries, two levels of tables, overwrites and deletions.
func newTransferSource(t *testing.T) *Store {
	o := smallOptions(vfs.NewMem())
	o.ValueFileSize, o.HoldCompactions = 1<<20, true
	s := openWith(t, o)
	t.Cleanup(func() { closeStore(t, s) })
	setValues(t, s, 1, 200, similarValue)
	setNoise(t, s, 2, 120, 300, nil)
	checkpoint(t, s, 3, func(c *Checkpoint) {
		c.DropSlot(1, 2)
		setMany(t, c, 2, 5, 100, "inline")
	})
	return s
}

// faultyLink passes a number of bytes, and then breaks or flips a bit.
type faultyLink struct {
	net.Conn
	left  int64
	flips bool
}

func (l *faultyLink) Write(b []byte) (int, error) {
	at := l.left
	if l.left -= int64(len(b)); at < 0 || l.left >= 0 {
		return l.Conn.Write(b)
	}
	if l.flips {
		b = slices.Clone(b)
		b[at] ^= 1
		return l.Conn.Write(b)
	}
	n, _ := l.Conn.Write(b[:at]) // the link breaks either way
	return n, io.ErrClosedPipe
}

// transferTrial is one attempt to copy a store to a disk.
type transferTrial struct {
	label string
	link  *faultyLink // may be nil
	room  int64       // 0 for no limit

	transfer *Transfer // if nil, run creates one

	sent      int64 // by a complete Send
	assembled string
}

// run returns the receiver's error.
func (x *transferTrial) run(t *testing.T, source, target *Store) error {
	t.Helper()
	var err error
	transfer := x.transfer
	if transfer == nil {
		if transfer, err = source.NewTransfer(context.Background(), x.label); err != nil {
			t.Fatal(err)
		}
	}
	out, in := net.Pipe()
	if x.link != nil {
		x.link.Conn, out = out, x.link
	}
	done := make(chan error)
	go func() {
		var err error
		if x.sent, err = transfer.Send(out); err == nil {
			_ = transfer.Finish(out) // the receiver reports a failure
		}
		done <- errors.Join(out.Close(), transfer.Close())
	}()
	x.assembled, err = target.ReceiveFiles(in, ReceiveOptions{Label: x.label, Accept: func(Meta) (int64, error) { return 1, nil }, Room: func() int64 {
		if x.room == 0 {
			return math.MaxInt64
		}
		return x.room
	}})
	if err := errors.Join(in.Close(), <-done); err != nil {
		t.Fatal(err)
	}
	return err
}

// completeTransfer copies source to the store on disk, and checks the copy after a power failure. It returns the bytes sent.
func completeTransfer(t *testing.T, source *Store, disk *vfs.MemFS, label string) int64 {
	t.Helper()
	target, x := openWith(t, smallOptions(disk)), transferTrial{label: label}
	if _, ok := target.Meta(); ok {
		t.Fatal("the receiver's store has a checkpoint")
	}
	err := x.run(t, source, target)
	if closeStore(t, target); err != nil {
		t.Fatal(err)
	}
	checkCopy(t, source, disk, x.assembled)
	return x.sent
}

func checkCopy(t *testing.T, source *Store, disk *vfs.MemFS, assembled string) {
	t.Helper()
	if err := errors.Join(disk.Rename(disk.PathJoin("shard", assembled), "copy"), fsutil.SyncDir(disk.OpenDir, "/")); err != nil {
		t.Fatal(err)
	}
	o := smallOptions(crashtest.Left(disk, 0, 1, 1))
	o.Dir, o.HoldCompactions = "copy", true
	s := openWith(t, o)
	defer closeStore(t, s)
	got, _ := s.Meta()
	if want, _ := source.Meta(); got.Index != want.Index || !slices.Equal(contents(t, s), contents(t, source)) {
		t.Fatalf("the copy at index %d differs from the source at %d", got.Index, want.Index)
	}
	if err := s.Scrub(unpaced, func(damage error) { t.Error(damage) }); err != nil {
		t.Fatal(err)
	}
	if floor := damage.Files(o.FS, "copy", fmt.Sprintf("marker.%s.*.%x", floorMarker, got.Index)); len(floor) != 1 {
		t.Fatalf("the copy has the markers %q, want one of index %d", floor, got.Index)
	}
}

// failedTransfer runs a trial on a new disk, which it returns with the receiver's error.
func failedTransfer(t *testing.T, source *Store, x transferTrial) (*vfs.MemFS, error) {
	t.Helper()
	disk := vfs.NewCrashableMem()
	target := openWith(t, smallOptions(disk))
	defer closeStore(t, target)
	err := x.run(t, source, target)
	if err == nil {
		t.Fatalf("the transfer has succeeded: %+v", x)
	}
	return disk, err
}

func TestTransferResumesAtALaterCheckpoint(t *testing.T) {
	source := newTransferSource(t)
	total := completeTransfer(t, source, vfs.NewCrashableMem(), "a")
	var largest int64
	for _, f := range source.values.current.Load().files {
		largest = max(largest, f.size())
	}
	for part := range int64(8) {
		cut := total * part / 8
		disk, _ := failedTransfer(t, source, transferTrial{label: "a", link: &faultyLink{left: cut}})
		setNoise(t, source, uint64(10+part), 1, 300, nil)
		whole := completeTransfer(t, source, vfs.NewCrashableMem(), "a")
		if sent := completeTransfer(t, source, crashtest.Left(disk, 0, 1, 1), "a"); sent > whole-cut+largest+2<<10 {
			t.Errorf("after %d of %d bytes, another %d were sent", cut, whole, sent)
		}
		if sent := completeTransfer(t, source, disk, "b"); sent != whole {
			t.Errorf("under another label, %d of %d bytes were sent", sent, whole)
		}
	}
	if left := damage.Files(source.options.FS, "shard/"+cloneDirName, "*"); len(left) > 0 {
		t.Errorf("the sender has kept %q", left)
	}
}

func TestTransferSurvivesACrashAtEveryWrite(t *testing.T) {
	source, disk := newTransferSource(t), vfs.NewCrashableMem()
	closeStore(t, openWith(t, smallOptions(disk)))
	watched, crashes := crashtest.Watch(disk, func() struct{} { return struct{}{} })
	target := openWith(t, smallOptions(watched))
	first := len(crashes.All())
	err := new(transferTrial).run(t, source, target)
	all := slices.Clone(crashes.All()[first:])
	if closeStore(t, target); err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(all); i += long.Or(1, 23) {
		t.Run(all[i].What, func(t *testing.T) { completeTransfer(t, source, all[i].FS, "") })
	}
}

func TestTransferSurvivesAnErrorAtEveryOperation(t *testing.T) {
	source := newTransferSource(t)
	for n := 0; ; n += long.Or(1, 7) {
		disk, x := vfs.NewCrashableMem(), transferTrial{}
		o := smallOptions(disk)
		o.HoldCompactions = true // no goroutine uses the options
		target := openWith(t, o)
		var failedOp func() string
		target.options.FS, failedOp = crashtest.FailAt(disk, n) // Pebble keeps the intact one
		err := x.run(t, source, target)
		op := failedOp()
		target.options.FS = disk
		if closeStore(t, target); err == nil {
			checkCopy(t, source, disk, x.assembled)
		} else {
			completeTransfer(t, source, disk, "")
		}
		if op == "" {
			return
		}
	}
}

func TestDamageDoesNotSpreadThroughATransfer(t *testing.T) {
	source, rng := newTransferSource(t), rand.New(rand.NewPCG(1, 2))
	fs := source.options.FS
	total := completeTransfer(t, source, vfs.NewCrashableMem(), "")
	for range long.Or(200, 10) {
		disk, _ := failedTransfer(t, source, transferTrial{link: &faultyLink{left: int64(listingHeaderSize) + rng.Int64N(total), flips: true}})
		completeTransfer(t, source, disk, "")
	}
	for _, path := range damage.Files(fs, "shard", "*.sst", "*.val") {
		for range long.Or(40, 3) {
			seed := rng.Uint64()
			flip := func() {
				if err := damage.File(fs, path, damage.Flip, rand.New(rand.NewPCG(seed, 0))); err != nil {
					t.Fatal(err)
				}
			}
			flip()
			if _, err := failedTransfer(t, source, transferTrial{}); !errors.Is(err, ErrFilesUnusable) || errors.Is(err, ErrCorrupt) {
				t.Fatalf("with damage in %s, got %v, want only %v", path, err, ErrFilesUnusable)
			}
			flip()
		}
	}
}

func TestTransferThatDoesNotFitLeavesNothing(t *testing.T) {
	disk, err := failedTransfer(t, newTransferSource(t), transferTrial{room: 10_000})
	if left := damage.Files(disk, "shard/"+receivedDirName, "*"); !errors.Is(err, ErrFilesUnusable) || !errors.Is(err, syscall.ENOSPC) || len(left) > 0 {
		t.Errorf("got %v and the files %q, want a lack of space and no file", err, left)
	}
}

func TestDamagedManifestIsNotTransferred(t *testing.T) {
	source, rng := newTransferSource(t), rand.New(rand.NewPCG(3, 4))
	fs := source.options.FS
	for range long.Or(100, 5) {
		transfer, err := source.NewTransfer(context.Background(), "")
		if err != nil {
			t.Fatal(err)
		}
		if err := damage.File(fs, damage.Files(fs, transfer.dir, manifestPrefix+"*")[0], damage.Flip, rng); err != nil {
			t.Fatal(err)
		}
		if _, err := failedTransfer(t, source, transferTrial{transfer: transfer}); !errors.Is(err, ErrFilesUnusable) {
			t.Fatalf("got %v, want %v", err, ErrFilesUnusable)
		}
	}
}

func TestFilesPinnedByATransferAreTransient(t *testing.T) {
	source := newTransferSource(t)
	transfer, err := source.NewTransfer(context.Background(), "")
	if err != nil {
		t.Fatal(err)
	}
	want, before := contents(t, source), source.Metrics()
	setNoise(t, source, 4, 200, 300, nil)
	source.AllowCompactions()
	if err := source.Reclaim(context.Background()); err != nil {
		t.Fatal(err)
	}
	if m := source.Metrics(); m.ObsoleteBytes < before.ValueBytes/2 || m.TransientBytes <= m.ObsoleteBytes {
		t.Errorf("%d bytes are transient, %d of them in value files; want most of the %d in value files, and some tables", m.TransientBytes, m.ObsoleteBytes, before.ValueBytes)
	}
	o, x := smallOptions(vfs.NewMem()), transferTrial{transfer: transfer}
	target := openWith(t, o)
	err = x.run(t, source, target)
	if closeStore(t, target); err != nil {
		t.Fatal(err)
	}
	o.Dir = o.FS.PathJoin(o.Dir, x.assembled)
	copied := openWith(t, o)
	defer closeStore(t, copied)
	if !slices.Equal(contents(t, copied), want) {
		t.Error("the copy differs from the pinned checkpoint")
	}
}

func TestListingAcceptsOnlyTheNamesOfAStore(t *testing.T) {
	for name, valid := range map[string]bool{
		"000012.sst": true, "MANIFEST-000001": true, "marker.manifest.000001.MANIFEST-000001": true, "marker.format-version.000001.024": true,
		"": false, "..": false, "../000012.sst": false, "/000012.sst": false, "000012.sst\n": false, "x.val": false, "LOCK": false,
		"marker.checkpoint.000009.1": false, "MANIFEST-000001/000012.sst": false,
	} {
		l := listing{files: []listedFile{{name: name}}}
		if _, err := readListing(bytes.NewReader(l.encode())); (err == nil) != valid {
			t.Errorf("%q: got %v, want it to be accepted: %t", name, err, valid)
		}
	}
}

func TestStoreIsTransferredRightAfterItIsOpened(t *testing.T) {
	o := smallOptions(vfs.NewMem())
	o.HoldCompactions = true
	source := openWith(t, o)
	setNoise(t, source, 1, 120, 300, nil)
	for range 2 {
		closeStore(t, source)
		source = openWith(t, o)
		completeTransfer(t, source, vfs.NewCrashableMem(), "")
	}
	closeStore(t, source)
}
