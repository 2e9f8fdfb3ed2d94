package aof

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/larder-db/larder/internal/sys/fsutil"
)

// SyncPolicy determines when entries reach stable storage.
type SyncPolicy uint8

const (
	// Always syncs before an entry is acknowledged.
	Always SyncPolicy = iota
	// EverySec syncs once a second in the background.
	EverySec
	// No leaves syncing to the operating system, except after earlySyncBytes, at the end of a segment, and in Sync
	// and Close.
	No
)

// String returns the policy's name in the configuration.
func (p SyncPolicy) String() string {
	switch p {
	case Always:
		return "always"
	case EverySec:
		return "everysec"
	case No:
		return "no"
	}
	return fmt.Sprintf("SyncPolicy(%d)", uint8(p))
}

const (
	defaultSegmentSize = 64 << 20
	minSegmentSize     = 16 << 10
	maxSegmentSize     = 1 << 30
	maxBootIDLength    = 128
)

// Options configures Open. Only Dir is required.
type Options struct {
	FS  vfs.FS // default: the operating system's
	Dir string
	// Policy is the initial sync policy; see SetPolicy.
	Policy SyncPolicy
	// SegmentSize is the size of a segment in bytes, from 16 KiB to 1 GiB. The default is 64 MiB. The first segments
	// after Open and Shrink are smaller. A segment that is needed before it is fully preallocated is used at the size that it has reached.
	SegmentSize int64
	// Random generates segment incarnations. The default is the system's random source.
	Random func() uint64
	// Fatal is called once, when a write or sync fails. The log is unusable afterwards. The default logs the error
	// and exits the process.
	Fatal func(error)
	// NoRoom, if set, is called when there is no disk space for records, or for a segment that an append is waiting
	// for. It reports whether it freed space, in which case the write is retried. It may run with the log's lock
	// held, and must not call the log.
	NoRoom func() bool
	// NoRoomForLarge, if set, replaces NoRoom for a write of more than 16 KiB. Such a write can take all the space that
	// is freed and still fail, which would leave none for the record that truncates the log.
	NoRoomForLarge func() bool
	// Logger defaults to slog.Default().
	Logger *slog.Logger
	// BootID identifies the current boot of the machine. The default comes from the operating system. If it is
	// unknown, every unclean shutdown is treated as a power loss.
	BootID string
	// Now is the clock for timing syncs. The default is time.Now.
	Now func() time.Time
	// Synced, if set, is called with the duration of each sync. It runs with the log's lock held, and must be fast.
	Synced func(took time.Duration)
	// Allocate, if set, extends a file with reserved space that reads as zeros. Unless the policy is Always, segments are
	// prepared with it instead of being written twice. If it fails, it must leave the size unchanged.
	Allocate func(f vfs.File, size, newSize int64) error
	// Rest, if set, is called to pause between the steps of filling a segment that will not be needed soon.
	Rest func()
	// BeforeFill, if set, is called before n bytes of a segment are filled while no append waits for it. It may sleep.
	BeforeFill func(n int)
	// BeforeSync, if set, is called before a sync that appends share, without the log's lock. It may sleep, and the sync
	// then also covers the appends of that time.
	BeforeSync func()
	// Ticks triggers the syncs of EverySec and the watermark records of an idle log. The default ticks once a second.
	Ticks <-chan time.Time
}

// EnsureDefaults sets unset fields to their defaults.
func (o *Options) EnsureDefaults() {
	if o.FS == nil {
		o.FS = vfs.Default
	}
	if o.SegmentSize == 0 {
		o.SegmentSize = defaultSegmentSize
	}
	if o.Random == nil {
		o.Random = systemRandom
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	if o.Fatal == nil {
		logger := o.Logger
		o.Fatal = func(err error) {
			logger.Error("the log could not be written or synced; stopping to avoid acknowledging writes that may be lost. "+
				"Check the disk, then restart the server", "error", err)
			os.Exit(1)
		}
	}
	if o.NoRoom == nil {
		o.NoRoom = func() bool { return false }
	}
	if o.NoRoomForLarge == nil {
		o.NoRoomForLarge = o.NoRoom
	}
	if o.BootID == "" {
		o.BootID = fsutil.BootID()
	}
	if o.Now == nil {
		o.Now = time.Now
	}
}

// Validate returns an error that lists every invalid option.
func (o *Options) Validate() error {
	var faults []error
	if o.Dir == "" {
		faults = append(faults, errors.New("the log directory is not set"))
	}
	if o.Policy > No {
		faults = append(faults, fmt.Errorf("unknown sync policy %d", o.Policy))
	}
	if o.SegmentSize < minSegmentSize || o.SegmentSize > maxSegmentSize || o.SegmentSize%alignment != 0 {
		faults = append(faults, fmt.Errorf("segment size %d is not a multiple of %d between %d and %d",
			o.SegmentSize, alignment, minSegmentSize, maxSegmentSize))
	}
	if len(o.BootID) > maxBootIDLength {
		faults = append(faults, fmt.Errorf("the boot ID has %d bytes, more than %d", len(o.BootID), maxBootIDLength))
	}
	return errors.Join(faults...)
}

// systemRandom returns a random number. It cannot fail: crypto/rand terminates the process if there is no random
// source.
func systemRandom() uint64 {
	var b [8]byte
	rand.Read(b[:])
	return binary.LittleEndian.Uint64(b[:])
}
