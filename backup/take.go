package backup

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/logstream"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/store"
	"github.com/larder-db/larder/internal/invariants"
	"github.com/larder-db/larder/snapshot"
)

// Source is the cluster being backed up. admin.Client implements it.
type Source interface {
	// Metadata returns the cluster metadata, including all changes committed before the call.
	Metadata(ctx context.Context) (metadata.Cluster, error)
	// Snapshot returns a shard's snapshot stream, including all writes acknowledged before the call.
	Snapshot(ctx context.Context, shard uint32) (io.ReadCloser, error)
	// Cut creates a restore point across all shards.
	Cut(ctx context.Context) (metadata.Cut, error)
	// Log returns a shard's entries in the given index range as a stream for logstream.Decode. The stream may end
	// early. The cluster retains the log after a snapshot for some minutes, and each request renews that period.
	Log(ctx context.Context, shard uint32, from, to uint64) (io.ReadCloser, error)
	// EndLogLease releases the log that was retained under logstream.WithLease.
	EndLogLease(ctx context.Context, name string)
}

// Options configures Take.
type Options struct {
	Release string
	Clock   func() time.Time
	Random  func() uint64
	// Architecture is the CPU architecture of the cluster's nodes, if the caller knows it. It matters up to feature level 8.
	Architecture string
	// EncryptTo lists age public keys, or paths of files with such keys. If it is empty, the backup is not encrypted.
	EncryptTo []string
	// Name, if set, is the backup's name, from NewName. By default it is chosen when the backup starts.
	Name string
	// Begins, if set, is called with the backup's name and number of shards before any of its objects is stored.
	Begins func(name string, shards int)
	// Told, if set, is called after each shard's snapshot is stored.
	Told func(s *Shard)
	// Progress, if set, is called frequently while snapshots are read, with the fraction of the backup that has been read.
	// All shards count the same, and so do the keys of a shard.
	Progress func(done float64)
	// ReleaseLog lets the cluster truncate the log after the snapshots as soon as Take returns. By default the log is
	// retained for some minutes, so that a standby can continue from the backup.
	ReleaseLog bool

	PartSize int           // maximum size of a part; the default is MaxObject
	Pause    time.Duration // initial retry delay; the default is 200 ms
}

// EnsureDefaults sets unset options to their defaults.
func (o *Options) EnsureDefaults() {
	if o.PartSize == 0 {
		o.PartSize = MaxObject
	}
	if o.Pause == 0 {
		o.Pause = initialRetryDelay
	}
	if o.Begins == nil {
		o.Begins = func(string, int) {}
	}
	if o.Progress == nil {
		o.Progress = func(float64) {}
	}
	if o.Told == nil {
		o.Told = func(*Shard) {}
	}
}

// Validate returns an error that lists every invalid option.
func (o *Options) Validate() (err error) {
	if o.Clock == nil || o.Random == nil {
		err = errors.New("backup options: Clock and Random must be set")
	}
	if o.PartSize < 1 || o.PartSize > MaxObject {
		err = errors.Join(err, fmt.Errorf("backup options: PartSize is %d, but must be from 1 to %d", o.PartSize, MaxObject))
	}
	return err
}

// ErrMoving means that slots migrated during the backup, so the shards' snapshots would be inconsistent with each
// other.
var ErrMoving = errors.New("slots are moving between shards: wait until larder cluster status shows no migration, and take the backup again")

// Take backs up a whole cluster to a bucket, which it initializes if it is empty, and returns the manifest. It fails
// with ErrMoving if slots migrate in the meantime. On failure it removes the backup's objects, as far as possible.
func Take(ctx context.Context, from Source, to Bucket, o Options) (_ *Manifest, err error) {
	o.EnsureDefaults()
	if err := o.Validate(); err != nil {
		return nil, err
	}
	begun := o.Clock().UTC()
	d, err := fetchMetadata(ctx, from)
	if err != nil {
		return nil, err
	}
	location, err := create(ctx, to, o.EncryptTo, o.Pause)
	if err != nil {
		return nil, err
	}
	lock, err := location.keys.makeLock()
	if err != nil {
		return nil, err
	}
	t := &backupJob{source: from, location: location, opts: o, manifest: &Manifest{
		Format: Format, Release: o.Release, Architecture: o.Architecture, Begun: begun.UnixMilli(), Metadata: d, Lock: lock,
		Name: o.Name,
	}}
	if o.Name == "" {
		t.manifest.Name = NewName(begun, o.Random())
	}
	o.Begins(t.manifest.Name, len(d.Shards))
	if o.ReleaseLog {
		defer from.EndLogLease(context.WithoutCancel(ctx), t.manifest.Name)
		ctx = logstream.WithLease(ctx, t.manifest.Name)
	}
	if err := t.run(ctx); err != nil {
		return nil, errors.Join(err, t.cleanUp(ctx))
	}
	return t.manifest, nil
}

// NewName returns a name for a backup that starts at the given time, or later.
func NewName(now time.Time, random uint64) string {
	return fmt.Sprintf("%s-%04x", now.UTC().Format(nameLayout), uint16(random))
}

// fetchMetadata returns the cluster metadata, or ErrMoving if a slot migration is in progress.
func fetchMetadata(ctx context.Context, from Source) (d metadata.Cluster, err error) {
	if d, err = from.Metadata(ctx); err == nil && len(d.Migrations) > 0 {
		err = ErrMoving
	}
	return d, err
}

// ownsItsSlots reports whether a shard owns all slots that the metadata assigns to it.
func ownsItsSlots(o *keyspace.Ownership, d *metadata.Cluster, shard uint32) bool {
	for _, p := range d.AllPlacements() {
		for _, g := range o.Groups(p.Databases) {
			for _, slots := range p.Slots[shard] {
				for slot := slots.From; slot <= slots.To; slot++ {
					if g.Table.State(slot) != keyspace.Owned {
						return false
					}
				}
			}
		}
	}
	return true
}

// backupJob is the state of one call of Take.
type backupJob struct {
	source     Source
	location   *Location
	opts       Options
	manifest   *Manifest
	shardsDone int
}

// run stores each shard's snapshot and, for several shards, their logs up to a restore point. It then checks that no
// slots moved and that all objects exist, and stores the manifest.
func (t *backupJob) run(ctx context.Context) (err error) {
	m := t.manifest
	before := m.Metadata
	logs := &logFetcher{job: t}
	if len(before.Shards) > 1 { // a single snapshot is already consistent
		fetchCtx, abort := context.WithCancelCause(ctx)
		logs.start(fetchCtx, abort)
		ctx = fetchCtx
		defer func() {
			logs.stop()
			if cause := context.Cause(fetchCtx); isLogLost(cause) { // report the cause, not the cancellation that it triggered
				err = cause
			}
			abort(nil)
		}()
	}
	m.Shards = make([]Shard, len(before.Shards))
	for i, s := range before.Shards {
		if !s.Born && len(before.Shards) > 1 {
			if err := t.awaitBirth(ctx, s.ID); err != nil {
				return fmt.Errorf("shard %d: %w", s.ID, err)
			}
		}
		taken, err := t.backUpShard(ctx, s)
		if err != nil {
			return fmt.Errorf("shard %d: %w", s.ID, err)
		}
		m.Shards[i] = *taken
		logs.addShard(&m.Shards[i])
		t.shardsDone++
		t.opts.Told(taken)
	}
	if len(m.Shards) > 1 {
		if err := logs.finish(ctx); err != nil {
			return err
		}
	}
	slices.SortFunc(m.Shards, func(a, b Shard) int { return int(int64(a.ID) - int64(b.ID)) })
	var d metadata.Cluster
	if err := t.retryRequest(ctx, func() (err error) {
		d, err = fetchMetadata(ctx, t.source)
		return err
	}); err != nil {
		return err
	}
	if !before.SamePlacements(&d) {
		return ErrMoving
	}
	// The level of the cluster's entries only rises, so the one at the end covers the whole backup.
	m.Metadata, m.FeatureLevel = d, cmp.Or(metadata.NewView(&d).Level, engine.FeatureLevel)
	m.Ended = t.opts.Clock().UnixMilli()
	m.Metadata.Definitions = nil // the snapshots have them, and a manifest is not encrypted
	if err := t.location.keys.sealUsers(m); err != nil {
		return err
	}
	text, err := m.encode()
	if err != nil {
		return err
	}
	stored, err := t.location.bucket.listSizes(ctx, m.dir()+"/")
	if err != nil {
		return err
	}
	for name, size := range m.objects() {
		if stored[name] != size {
			return fmt.Errorf("%s was written with %d bytes, but is listed with %d", name, size, stored[name])
		}
	}
	invariants.Check(t.shardsDone == len(m.Shards), "backup: the manifest is written before all shards are stored")
	return t.location.bucket.put(ctx, m.dir()+"/"+manifestName, text)
}

// awaitBirth waits until a new shard has been created. Before that it owns all slots, so its snapshot could not be restored
// beside those of the other shards.
func (t *backupJob) awaitBirth(ctx context.Context, shard uint32) error {
	return t.retryRequest(ctx, func() error {
		d, err := fetchMetadata(ctx, t.source)
		if err != nil {
			return err
		}
		switch s := d.Shard(shard); {
		case s == nil:
			return ErrMoving
		case !s.Born:
			return errors.New("the shard is still being created: see larder cluster status")
		}
		return nil
	})
}

// retryRequest calls do, a request to the cluster, and retries it for some minutes, so that a node's restart does not
// fail a backup that took hours. Only a refusal, a lost log, ErrMoving and errNotStored are final. All other errors
// count as transient: the cluster has responded before, so its address and the credentials are correct.
func (t *backupJob) retryRequest(ctx context.Context, do func() error) error {
	isFinal := func(err error) bool {
		return isLogLost(err) || errors.Is(err, ErrMoving) || errors.Is(err, errNotStored) || errors.Is(err, metadata.ErrRefused)
	}
	return retry(ctx, t.opts.Pause, isFinal, func(error) bool { return true }, do)
}

// maxStreamRestarts is how many times a shard's snapshot is restarted after a broken connection.
const maxStreamRestarts = 5

// backUpShard requests and stores a shard's snapshot, and starts over if the connection breaks or the sender is damaged.
func (t *backupJob) backUpShard(ctx context.Context, s metadata.Shard) (*Shard, error) {
	for broken := 0; ; broken++ {
		var stream io.ReadCloser
		if err := t.retryRequest(ctx, func() (err error) {
			stream, err = t.source.Snapshot(ctx, s.ID)
			return err
		}); err != nil {
			return nil, err
		}
		noted := &errorTrackingReader{ReadCloser: stream}
		taken, err := t.storeSnapshot(ctx, s, noted)
		retryable := noted.err != nil || errors.Is(err, snapshot.ErrSourceDamaged) // an intact replica takes over
		if err == nil || !retryable || ctx.Err() != nil || broken == maxStreamRestarts {
			return taken, err
		}
		if report := retriesOf(ctx).Report; report != nil {
			report(Retry{Err: fmt.Errorf("the stream of shard %d was interrupted: %w", s.ID, err)})
		}
		if err := t.deleteParts(ctx, s.ID); err != nil {
			return nil, err
		}
	}
}

// deleteParts deletes the parts stored so far for a shard whose stream broke off.
func (t *backupJob) deleteParts(ctx context.Context, shard uint32) error {
	stored, err := t.location.bucket.listSizes(ctx, shardDir(t.manifest.dir(), shard)+"/")
	if err != nil || len(stored) == 0 {
		return err
	}
	return t.location.bucket.remove(ctx, slices.Sorted(maps.Keys(stored))...)
}

// errorTrackingReader records read errors, to distinguish a broken connection from invalid content.
type errorTrackingReader struct {
	io.ReadCloser
	err error
}

// Read implements io.Reader.
func (r *errorTrackingReader) Read(b []byte) (int, error) {
	n, err := r.ReadCloser.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		r.err = err
	}
	return n, err
}

// storeSnapshot validates a shard's snapshot stream while storing it unchanged in parts, and returns its manifest
// record. It fails with ErrMoving if the snapshot does not own the expected slots or is migrating any. It closes the
// stream.
func (t *backupJob) storeSnapshot(ctx context.Context, s metadata.Shard, stream io.ReadCloser) (*Shard, error) {
	defer func() { _ = stream.Close() }() // the copier detects a truncated stream
	parts := newPartWriter(ctx, t.location, t.manifest.dir(), s.ID, t.opts.PartSize)
	defer func() { _ = parts.wait() }() // after a failure, the caller deletes the parts
	r, err := snapshot.NewCopier(stream, parts)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	h := r.Header()
	state, err := keyspace.SummarizeState(h.State)
	if err != nil {
		return nil, err
	}
	if h.Cluster != t.manifest.Cluster() || h.Shard != s.ID {
		return nil, fmt.Errorf("the stream belongs to shard %d of cluster %s", h.Shard, h.Cluster)
	}
	if state.OnTheMove() || !ownsItsSlots(state.Ownership(), &t.manifest.Metadata, s.ID) {
		return nil, ErrMoving
	}
	keys := h.Keys()
	if err := t.readRecords(r, keys); err != nil {
		return nil, err
	}
	if err := parts.flush(); err != nil {
		return nil, err
	}
	invariants.Check(parts.uploaded == nil && len(parts.parts) > 0, "backup: a shard enters the manifest before its parts are stored")
	totals := r.Totals()
	return &Shard{
		Keys: keys,
		ID:   s.ID, Index: h.Index, Term: h.Term, Clock: state.Clock, State: state.Version,
		Records: totals.Records, Bytes: totals.Bytes, Digest: hex.EncodeToString(totals.Digest[:]), Parts: parts.parts,
	}, nil
}

// progressBytes is the amount of records between two calls of Options.Progress.
const progressBytes = 128 << 10

// readRecords reads a snapshot with the given number of keys to its end, and reports the progress.
func (t *backupJob) readRecords(r *snapshot.Reader, keys int64) error {
	for read, unreported := int64(0), 0; ; {
		stored, value, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if store.IsKeyRecord(stored) && read < keys {
			read++
		}
		if unreported += len(stored) + len(value); unreported >= progressBytes {
			unreported = 0
			t.opts.Progress((float64(t.shardsDone) + float64(read)/float64(max(keys, 1))) / float64(len(t.manifest.Shards)))
		}
	}
}

// Time limits for cleaning up a failed backup. Listing and deleting each get cleanupTimeout, and deleting also gets
// cleanupPerObject for each object.
const (
	cleanupTimeout   = 10 * time.Second
	cleanupPerObject = 20 * time.Millisecond
)

// cleanUp deletes the objects of a failed backup, even if ctx is cancelled. If the manifest was stored despite an
// error, it is deleted first.
func (t *backupJob) cleanUp(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	listCtx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	b := &Backup{Cluster: t.manifest.Cluster(), Name: t.manifest.Name, location: t.location}
	var err error
	if b.objects, err = t.location.bucket.listSizes(listCtx, t.manifest.dir()+"/"); err == nil {
		removeCtx, cancel := context.WithTimeout(ctx, cleanupTimeout+time.Duration(len(b.objects))*cleanupPerObject)
		defer cancel()
		err = b.Remove(removeCtx)
	}
	if err != nil {
		return fmt.Errorf("the parts that were already stored remain; larder backup list shows them: %w", err)
	}
	return nil
}
