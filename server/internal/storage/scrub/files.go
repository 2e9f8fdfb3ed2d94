package scrub

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/sys/uncached"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// minScrubRate is the lowest rate of a scheduled verification, in bytes per second. A large node reads faster, so that a
// pass takes half of scrub-interval, as far as its share of the CPU allows.
const minScrubRate = 1 << 20

// filePass is the progress of the verification of a node's files. The shards go first, in the order of their IDs, then
// node.json and raft.db, and then the log.
type filePass struct {
	scrubPass
	Shard  uint32            `json:"shard"` // shards with lower IDs are done
	Store  store.ScrubCursor `json:"store"`
	Search uncached.Cursor   `json:"search"`
	Log    uncached.Cursor   `json:"log"`
}

// skipStoreFile moves past the file at which the verification of the store has failed, and reports whether there is one.
func (p *filePass) skipStoreFile() bool {
	if !p.Store.Manifest {
		p.Store.Manifest = true
		return true
	}
	return p.Store.Tables.Skip() || p.Store.ValueFiles.Skip()
}

// fileSet is a group of files that are verified in turn.
type fileSet struct {
	verifyNext func(uncached.Pace) (more bool, damage, err error)
	skip       func() (more bool)             // moves past the file for which verifyNext has failed
	repair     func(damage error) (more bool) // is called for each damaged file
}

// fileScrub is one run of scrubFiles.
type fileScrub struct {
	*scrubRun
	pass filePass
	cpu  *cpuMeter
	rate float64 // bytes per second
}

// scrubFiles continues the verification of the node's files, or starts one if it is due or requested.
func (s *Scrubber) scrubFiles(ctx context.Context, r *scrubRun) {
	state, interval := s.state(), s.Config.Load().ScrubInterval
	if !r.requested && !state.Files.isDue(time.Now(), state.firstDue(interval), interval) {
		return
	}
	f := &fileScrub{scrubRun: r, pass: state.Files, cpu: &cpuMeter{disabled: true}}
	if !r.requested { // a requested scrub yields often, which is slow on a locked thread
		f.cpu = s.startCPUMeter()
		defer f.cpu.stop()
	}
	f.rate = max(minScrubRate, 2*float64(s.node.DiskUsage())/max(interval.Seconds(), 1))
	if r.requested || !f.pass.Running {
		f.pass = filePass{scrubPass: f.pass.scrubPass}
		f.pass.begin(time.Now())
		f.publish()
	}
	switch err := f.run(ctx); {
	case err == nil:
		f.pass.complete(time.Now())
		took := time.Since(f.pass.Begun).Round(time.Millisecond)
		if f.pass.LastUnverified > 0 {
			s.Log.Warn("the scrub has ended without verifying all files", "damaged", f.pass.LastFindings, "unverified", f.pass.LastUnverified, "took", took)
		} else {
			s.Log.Info("the scrub has verified all files", "damaged", f.pass.LastFindings, "took", took)
		}
	case ctx.Err() == nil && !errors.Is(err, errScrubInterrupted):
		if problem := background.OneLine("a file cannot be verified: " + err.Error()); problem != f.pass.Problem {
			f.pass.Problem = problem
			s.Log.Warn("a file cannot be verified; the scrub will try again", "error", err)
		}
	}
	f.publish()
}

func (f *fileScrub) publish() { f.scrubber.updateScrub(func(s *scrubState) { s.Files = f.pass }) }

// run verifies the remaining files of the pass.
func (f *fileScrub) run(ctx context.Context) error {
	node := f.scrubber.node
	for _, sh := range slices.SortedFunc(slices.Values(node.Groups()), func(a, b *Shard) int { return cmp.Compare(a.ID, b.ID) }) {
		if sh.ID < f.pass.Shard {
			continue
		}
		if sh.ID > f.pass.Shard { // the cursors may be those of a shard that has left
			f.pass.Shard, f.pass.Store, f.pass.Search = sh.ID, store.ScrubCursor{}, uncached.Cursor{}
		}
		if err := f.verifyShard(ctx, sh); err != nil && (sh.Ctx.Err() == nil || ctx.Err() != nil) {
			return err
		}
	}
	err := f.verifyAll(ctx, fileSet{
		verifyNext: func(uncached.Pace) (bool, error, error) {
			damage, err := node.ScrubNodeFiles()
			return false, damage, err
		},
		skip:   func() bool { return false },
		repair: func(error) bool { return false },
	})
	if err != nil {
		return err
	}
	damaged := false
	err = f.verifyAll(ctx, fileSet{
		verifyNext: func(pace uncached.Pace) (bool, error, error) { return node.ScrubLog(&f.pass.Log, pace) },
		skip:       f.pass.Log.Skip,
		repair:     func(error) bool { damaged = true; return true },
	})
	if damaged { // the entries have been applied, so a checkpoint makes their segments obsolete
		if err := node.ReplaceLog(ctx); err != nil {
			f.scrubber.Log.Error("the damaged log segment cannot be removed yet", "error", err)
		}
	}
	return err
}

// verifyShard verifies the files of a shard's store and search indexes.
func (f *fileScrub) verifyShard(ctx context.Context, sh *Shard) error {
	if !sh.Use() {
		return nil
	}
	defer sh.Unuse()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(sh.Ctx, cancel)()
	err := f.verifyAll(ctx, fileSet{
		verifyNext: func(pace uncached.Pace) (bool, error, error) { return sh.Engine.Store().ScrubNext(&f.pass.Store, pace) },
		skip:       f.pass.skipStoreFile,
		repair: func(damage error) bool {
			if errors.Is(damage, store.ErrCorrupt) {
				sh.ReportDamage(damage)
			}
			return true
		},
	})
	if err != nil || sh.Search == nil {
		return err
	}
	return f.verifyAll(ctx, fileSet{
		verifyNext: func(pace uncached.Pace) (bool, error, error) { return sh.Search.ScrubNext(&f.pass.Search, pace) },
		skip:       f.pass.Search.Skip,
		repair:     func(error) bool { return false }, // the indexes are being rebuilt
	})
}

// verifyAll verifies the remaining files of a set. It records those that are damaged, and those for which a system call fails.
// It returns other errors, which concern no single file: the scrub has been interrupted, or a store is closed.
func (f *fileScrub) verifyAll(ctx context.Context, files fileSet) error {
	pace := func(bytes int) error {
		return f.rest(ctx, bytes, f.cpu.lap(), time.Duration(float64(bytes)/f.rate*float64(time.Second)))
	}
	for {
		more, damage, err := files.verifyNext(pace)
		if damage != nil {
			f.scrubber.Log.Error("the scrub has found a damaged file", "error", damage)
			f.pass.Findings, f.pass.Problem = f.pass.Findings+1, background.OneLine(damage.Error())
			more = files.repair(damage)
		}
		if errors.As(err, new(syscall.Errno)) {
			f.noteUnverified(err)
			more, err = files.skip(), pace(0)
		}
		if f.publish(); !more || err != nil {
			return err
		}
	}
}

// noteUnverified records a file that is neither known to be intact nor to be damaged.
func (f *fileScrub) noteUnverified(err error) {
	f.scrubber.Log.Warn("a file cannot be verified; the scrub continues with the others", "error", err)
	f.pass.Unverified++
	if f.pass.Findings == 0 { // damage matters more
		f.pass.Problem = background.OneLine("a file cannot be verified: " + err.Error())
	}
}
