package recovery

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/internal/test/buckettest"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/node"
)

// These faults change the data of a read instead of failing it.
var (
	errTruncate = errors.New("truncated data")
	errFlip     = errors.New("a flipped bit")
)

var errDenied = errors.New("access denied")

// unreliableBucket fails the attempts of one request, and lists arbitrary modification times.
type unreliableBucket struct {
	backup.Bucket
	fault    error
	victim   int // the number of the request that fails first, from 1
	attempts int // how often it fails

	mu       lock.Leaf
	requests []string
}

// fails records a request, and reports whether it gets the fault.
func (b *unreliableBucket) fails(request string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.requests = append(b.requests, request)
	if b.attempts == 0 || len(b.requests) < b.victim || b.requests[b.victim-1] != request {
		return false
	}
	b.attempts--
	return true
}

func (b *unreliableBucket) Get(ctx context.Context, name string) ([]byte, error) {
	data, err := b.Bucket.Get(ctx, name)
	switch {
	case !b.fails("get " + name):
	case errors.Is(b.fault, errTruncate):
		data = data[:len(data)/2]
	case !errors.Is(b.fault, errFlip):
		return nil, b.fault
	case len(data) > 0:
		data[len(data)/4] ^= 0x80
	}
	return data, err
}

// List fails after the first object, or at once if the request is denied.
func (b *unreliableBucket) List(ctx context.Context, prefix, after string) iter.Seq2[backup.Object, error] {
	return func(yield func(backup.Object, error) bool) {
		fails := b.fails("list " + prefix + " " + after)
		for o, err := range b.Bucket.List(ctx, prefix, after) {
			if fails && errors.Is(b.fault, errDenied) {
				break
			}
			o.Stored = time.Unix(int64(crc32.ChecksumIEEE(fmt.Append(nil, o.Name, b.victim))), 0)
			if !yield(o, err) {
				return
			}
			if fails {
				break
			}
		}
		if fails {
			yield(backup.Object{}, b.fault)
		}
	}
}

// replacedLocation has the backups of a cluster, and two backups of the cluster that has replaced it.
type replacedLocation struct {
	*lived
	predecessor string
	backups     []*backup.Manifest
	users       string // of the last restore point, if that follows the last backup
}

// newReplacedLocation writes in four rounds, with a backup after the first and the third. It archives the given number of rounds.
func newReplacedLocation(t *testing.T, shards, archivedRounds int) *replacedLocation {
	ctx := t.Context()
	l := &replacedLocation{lived: live(t, &buckettest.Memory{}, shards)}
	location, err := backup.Create(ctx, l.bucket, nil)
	must(t, err)
	l.predecessor = l.md.ClusterID
	l.writeRound()
	l.back()
	must(t, location.PutClaim(ctx, l.predecessor, "new", backup.Claim{Sequence: 1, Token: backup.DatedToken(time.UnixMilli(l.now), datadir.RandomHex())}))
	must(t, location.PutClaim(ctx, l.predecessor, "old", backup.Claim{Sequence: 1, Token: datadir.RandomHex()}))

	l.md.ClusterID = strings.Repeat("b", 40)
	must(t, location.PutPredecessor(ctx, l.md.ClusterID, l.predecessor))
	for round := range max(3, archivedRounds) {
		point := l.writeRound()
		if round < archivedRounds {
			for shard, at := range point.Shards {
				l.archive(shard, at.Index, at.Index)
			}
			must(t, location.SetUsers(&point, words(fmt.Sprintf("user round%d on", round))))
			must(t, location.PutComplete(ctx, l.md.ClusterID, point))
			must(t, location.PutRestorePoint(ctx, l.md.ClusterID, &point))
		}
		if round%2 == 0 {
			l.backups = append(l.backups, l.back())
		}
	}
	if archivedRounds > 3 {
		l.users = "user round3 on"
	}
	return l
}

// writeRound logs one entry in each shard, an hour after the last one, and returns a restore point after them.
func (l *replacedLocation) writeRound() backup.RestorePoint {
	l.now += time.Hour.Milliseconds()
	point := backup.RestorePoint{Name: "reused", Time: l.now, Shards: map[uint32]backup.Position{}}
	for shard, s := range l.shards {
		s.clock = l.now
		l.do(s, words("INCR", "a"), words("INCR", "b"))
		point.Shards[shard] = backup.Position{Index: uint64(len(s.log)), Term: s.term}
	}
	return point
}

// errOlderState is the result that no fault may cause.
var errOlderState = errors.New("the restore yields an older state")

// readPlan makes the requests that a restore makes for a plan, and compares the result with the latest state.
func (l *replacedLocation) readPlan(ctx context.Context, p *backup.Plan) error {
	got, want := map[uint32]uint64{}, map[uint32]uint64{}
	for i := range p.Shards {
		s := &p.Shards[i]
		parts := p.Backup.Open(ctx, s.State)
		_, err := io.Copy(io.Discard, parts)
		if err := errors.Join(err, parts.Close()); err != nil {
			return err
		}
		got[s.State.ID] = s.State.Index
		for e, err := range p.Entries(ctx, s, s.State.Index) {
			if err != nil {
				return err
			}
			got[s.State.ID] = e.Index
		}
	}
	for shard, s := range l.shards {
		want[shard] = uint64(len(s.log))
	}
	users, _, err := p.Users(ctx)
	if err != nil {
		return err
	}
	if !maps.Equal(got, want) || string(slices.Concat(users...)) != l.users {
		return fmt.Errorf("%w: got the indexes %v and the users %q, want %v and %q", errOlderState, got, users, want, l.users)
	}
	return nil
}

// planCommand plans as larder restore does.
func (l *replacedLocation) planCommand(ctx context.Context, b backup.Bucket, target backup.Target) (*backup.Plan, error) {
	location, err := backup.Open(ctx, b)
	if err != nil {
		return nil, err
	}
	h, err := location.Catalog(ctx, l.md.ClusterID, target.Backup)
	if err != nil {
		return nil, err
	}
	return h.Plan(ctx, target)
}

// TestRestoreGivesTheLatestStateOrAnError injects each kind of fault into each request of a restore, with shuffled modification times.
func TestRestoreGivesTheLatestStateOrAnError(t *testing.T) {
	long.SkipSequentialUnderRace(t)
	openBucket := node.OpenBucket
	defer func() { node.OpenBucket = openBucket }()
	for shards := long.Shrink(1, 2); shards <= 2; shards++ {
		for _, archivedRounds := range []int{0, 2, 4} {
			l := newReplacedLocation(t, shards, archivedRounds)
			c, _, err := config.Load(config.Options{Version: node.Version, Args: []string{"--dir", t.TempDir(), "--restore-from", "/backups#" + l.predecessor}})
			must(t, err)
			plans := map[string]planFunc{
				"restore-from": func(ctx context.Context, b backup.Bucket) (*backup.Plan, error) {
					node.OpenBucket = func(string) (backup.Bucket, error) { return b, nil }
					return findInitialPlan(ctx, c, nil, slog.New(slog.DiscardHandler))
				},
				"--at": func(ctx context.Context, b backup.Bucket) (*backup.Plan, error) {
					return l.planCommand(ctx, b, backup.Target{At: time.UnixMilli(l.shards[uint32(shards)].clock)})
				},
			}
			if l.users != "" {
				plans["--mark"] = func(ctx context.Context, b backup.Bucket) (*backup.Plan, error) {
					return l.planCommand(ctx, b, backup.Target{RestorePoint: "reused"})
				}
			}
			for name, plan := range plans {
				t.Run(fmt.Sprintf("%s, %d shards, %d rounds archived", name, shards, archivedRounds), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { l.failEachRequest(t, plan) })
				})
			}
		}
	}
}

type planFunc func(context.Context, backup.Bucket) (*backup.Plan, error)

func (l *replacedLocation) failEachRequest(t *testing.T, plan planFunc) {
	restore := func(b backup.Bucket) error {
		p, err := plan(t.Context(), b)
		if err != nil {
			return err
		}
		return l.readPlan(t.Context(), p)
	}
	healthy := &unreliableBucket{Bucket: l.bucket}
	must(t, restore(healthy))
	const forever = -1
	for i := range healthy.requests {
		for _, fault := range []error{errDenied, backup.ErrUnavailable, backup.ErrNotFound, errTruncate, errFlip} {
			for _, attempts := range []int{forever, 1, 3}[:long.Shrink(3, 1)] { // a request is abandoned after three attempts
				b := &unreliableBucket{Bucket: l.bucket, fault: fault, victim: i + 1, attempts: attempts}
				err := restore(b)
				mustSucceed := attempts != forever && errors.Is(fault, backup.ErrUnavailable)
				if errors.Is(err, errOlderState) || err != nil && mustSucceed {
					t.Errorf("%q meets %q %d times: %v", b.requests[i], fault, attempts, err)
				}
			}
		}
	}
}

// TestRestoreSkipsAFaultyBackup checks that the archived log replaces the newest backup if it can, and that the options in the
// error work if it cannot.
func TestRestoreSkipsAFaultyBackup(t *testing.T) {
	for _, object := range []string{"manifest.json", "shard-2/000000.part"} {
		for _, archivedRounds := range []int{0, 2, 3} {
			l := newReplacedLocation(t, 2, archivedRounds)
			older, newest := l.backups[0].Name, l.backups[1].Name
			must(t, l.bucket.Put(t.Context(), filepath.Join(l.md.ClusterID, "backups", newest, object), []byte("x"), false))
			synctest.Test(t, func(t *testing.T) {
				p, err := l.planCommand(t.Context(), l.bucket, backup.Target{})
				if archivedRounds == 3 {
					must(t, err)
					l.users = "user round2 on"
					must(t, l.readPlan(t.Context(), p))
					if got := p.Warnings(); len(got) != 1 || !strings.Contains(got[0], newest) {
						t.Errorf("%s: got the warnings %q, want one about %s", object, got, newest)
					}
					return
				}
				if err == nil || !strings.Contains(err.Error(), newest) || !strings.Contains(err.Error(), "--backup "+older) {
					t.Fatalf("%s, %d rounds: got %v, want an error that names both backups", object, archivedRounds, err)
				}
				_, offered, _ := strings.Cut(err.Error(), "restore-at ")
				at, err := backup.ParseMoment(strings.Trim(offered, `"`))
				must(t, err)
				for _, target := range []backup.Target{{Backup: older}, {Backup: older, At: at}, {At: at}} {
					if _, err := l.planCommand(t.Context(), l.bucket, target); err != nil {
						t.Errorf("%s, %d rounds, %s: %v", object, archivedRounds, target, err)
					}
				}
			})
		}
	}
}
