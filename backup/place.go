package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"
)

// Place is a bucket with backups.
type Place struct {
	// Rest is called now and then by what packs a log; nil: nobody rests. Set it before the place is used.
	Rest func()

	bucket        steady
	keys          keys
	markerMissing bool // when the place was opened
}

func (p *Place) rest() func() {
	if p.Rest == nil {
		return func() {}
	}
	return p.Rest
}

// placeFormat is the version of how objects are named that this build writes, and the highest that it reads.
const placeFormat = 1

const markerName = "larder.json"

type marker struct {
	Format int `json:"format"`
}

// Why there are no backups at a place.
var (
	ErrNoPlace  = errors.New("it holds no backups of Larder's")
	ErrNoBackup = errors.New("there is no such backup")
	ErrClusters = errors.New("has backups of several clusters")
)

// Open opens a place with backups for reading. Unlock is needed to read encrypted ones.
func Open(ctx context.Context, b Bucket) (*Place, error) { return open(ctx, b, retryPause) }

func open(ctx context.Context, b Bucket, pause time.Duration) (*Place, error) {
	p := &Place{bucket: steady{b, pause}}
	text, err := p.bucket.get(ctx, markerName, nil)
	if errors.Is(err, ErrNotFound) {
		// The marker is the oldest object, so a lifecycle rule deletes it first. A replica of the bucket may also receive it last.
		ids, err := p.clusters(ctx, "")
		if err != nil {
			return nil, err
		}
		if len(ids) == 0 {
			return nil, fmt.Errorf("%s: %w: %s is not there; look at the path", b.Describe(), ErrNoPlace, markerName)
		}
		p.markerMissing = true
		return p, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%s cannot be read: %w", b.Describe(), err)
	}
	var m marker
	if err := json.Unmarshal(text, &m); err != nil || m.Format < 1 {
		return nil, fmt.Errorf("%s: %s is damaged; it should say %s: %w", b.Describe(), markerName, markerText(), errors.Join(err, ErrNoPlace))
	}
	if m.Format > placeFormat {
		return nil, fmt.Errorf("%s: %w: its backups have format %d, this build knows %d", b.Describe(), ErrNewer, m.Format, placeFormat)
	}
	return p, nil
}

func markerText() []byte {
	text, _ := json.Marshal(marker{placeFormat}) // a number
	return text
}

// Create opens a place for writing, and prepares an empty bucket. Data is encrypted for these public keys of age, or files with some;
// without any it is stored in clear.
func Create(ctx context.Context, b Bucket, encryptTo []string) (*Place, error) {
	return create(ctx, b, encryptTo, retryPause)
}

func create(ctx context.Context, b Bucket, encryptTo []string, pause time.Duration) (*Place, error) {
	public, err := publicKeys(encryptTo)
	if err != nil {
		return nil, err
	}
	p, err := open(ctx, b, pause)
	if errors.Is(err, ErrNoPlace) {
		p, err = found(ctx, b, pause, err)
	}
	if err != nil {
		return nil, err
	}
	if p.markerMissing {
		if err := p.bucket.put(ctx, markerName, markerText()); err != nil {
			return nil, fmt.Errorf("%s cannot be written: %w", b.Describe(), err)
		}
	}
	p.keys.public = public
	return p, nil
}

// found makes a place of an empty bucket. why is the reason for which it is none.
func found(ctx context.Context, b Bucket, pause time.Duration, why error) (*Place, error) {
	p := &Place{bucket: steady{b, pause}}
	first := ""
	if err := p.bucket.scan(ctx, "", "", func(o Object) bool {
		first = o.Name
		return false
	}); err != nil {
		return nil, err
	}
	if first != "" {
		if made, err := open(ctx, b, pause); !errors.Is(err, ErrNoPlace) { // by another node, just now
			return made, err
		}
		return nil, fmt.Errorf("%w; other things are there, %s for one: name a folder that is new", why, first)
	}
	if err := p.bucket.put(ctx, markerName, markerText()); err != nil {
		return nil, fmt.Errorf("%s cannot be written: %w", b.Describe(), err)
	}
	return p, nil
}

// Backup is what is at a place of one backup.
type Backup struct {
	Cluster  string
	Name     string
	Manifest *Manifest // nil: it cannot be read, or is not there
	Fault    error     // what is wrong; nil: all parts are there, and as long as they should be
	Ended    time.Time // when Prune ended it; zero: it has not
	Found    int       // objects
	Stored   int64     // their bytes
	place    *Place
	objects  map[string]int64
}

// Whole says that nothing was seen to be wrong.
func (b *Backup) Whole() bool { return b.Fault == nil }

// readable says that all parts are there, maybe for a day only.
func (b *Backup) readable() bool { return b.Fault == nil || errors.Is(b.Fault, ErrEnded) }

// ErrUnfinished says that a backup has no manifest: it was never whole, or is still being taken.
var ErrUnfinished = errors.New("it is being taken, or was interrupted: it has no manifest")

// ErrEnded says that a backup is there no more, though all its parts are: a restore that has begun goes on.
var ErrEnded = errors.New("it has ended: its parts are deleted a day later")

// endedSuffix is that of the object which has the manifest of a backup that has ended. Its name says when that was.
const endedSuffix = ".ended"

func endedName(now time.Time) string { return now.UTC().Format(nameLayout) + endedSuffix }

// lastEnd finds the manifest of a backup that has ended.
func (b *Backup) lastEnd() (name string, ended time.Time) {
	for object := range b.objects {
		if at, is := strings.CutSuffix(path.Base(object), endedSuffix); is && object > name {
			if t, err := time.Parse(nameLayout, at); err == nil {
				name, ended = object, t
			}
		}
	}
	return name, ended
}

// List finds the backups of a cluster, the oldest first; those of all, cluster by cluster, with "".
func (p *Place) List(ctx context.Context, clusterID string) ([]*Backup, error) {
	objects, err := p.backupObjects(ctx, clusterID)
	if err != nil {
		return nil, err
	}
	return p.backupsOf(ctx, objects)
}

// backupsOf groups listed objects into backups, and reads their manifests.
func (p *Place) backupsOf(ctx context.Context, objects map[string]int64) ([]*Backup, error) {
	found := map[string]*Backup{}
	for name, size := range objects {
		at := strings.SplitN(name, "/", 4)
		if len(at) < 4 || !isCluster.MatchString(at[0]) || at[1] != "backups" || !isName.MatchString(at[2]) {
			continue
		}
		folder := folderOf(at[0], at[2])
		b := found[folder]
		if b == nil {
			b = &Backup{Cluster: at[0], Name: at[2], place: p, objects: map[string]int64{}}
			found[folder] = b
		}
		b.objects[name] = size
		b.Found++
		b.Stored += size
	}
	list := make([]*Backup, 0, len(found))
	for _, b := range found {
		if b.look(ctx); ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		list = append(list, b)
	}
	slices.SortFunc(list, func(a, b *Backup) int {
		return cmp.Or(strings.Compare(a.Cluster, b.Cluster), a.begun().Compare(b.begun()), strings.Compare(a.Name, b.Name))
	})
	return list, nil
}

// look reads the manifest and compares it with what is there. One that cannot be read is this backup's fault alone.
func (b *Backup) look(ctx context.Context) {
	name := folderOf(b.Cluster, b.Name) + "/" + manifestName
	if _, there := b.objects[name]; !there {
		if name, b.Ended = b.lastEnd(); name == "" {
			b.Fault = ErrUnfinished
			return
		}
	}
	text, err := b.place.bucket.get(ctx, name, nil)
	if err != nil {
		b.Fault = fmt.Errorf("%s cannot be read: %w", name, err)
		return
	}
	m, err := decodeManifest(text)
	if err == nil && (m.Cluster() != b.Cluster || m.Name != b.Name) {
		err = fmt.Errorf("%w: it is of backup %s of cluster %s", ErrManifest, m.Name, m.Cluster())
	}
	if err != nil {
		b.Fault = fmt.Errorf("%s: %w", name, err)
		return
	}
	b.Manifest = m
	var faults []error
	for name, size := range m.objects() {
		switch found, there := b.objects[name]; {
		case len(faults) == maxFaults:
		case !there:
			faults = append(faults, fmt.Errorf("%w: %s is missing", ErrDamaged, name))
		case found != size:
			faults = append(faults, fmt.Errorf("%w: %s has %d bytes instead of %d", ErrDamaged, name, found, size))
		}
	}
	if b.Fault = errors.Join(faults...); b.Fault == nil && !b.Ended.IsZero() {
		b.Fault = ErrEnded
	}
}

// Reachable says whether the place can still be read, and has the backup.
func (b *Backup) Reachable(ctx context.Context) error {
	folder := folderOf(b.Cluster, b.Name) + "/"
	_, err := b.place.bucket.get(ctx, folder+manifestName, nil)
	if !errors.Is(err, ErrNotFound) {
		return err
	}
	there, failed := b.place.bucket.objects(ctx, folder)
	if failed != nil {
		return failed
	}
	for name := range there { // it may have ended meanwhile
		if strings.HasSuffix(name, endedSuffix) {
			return nil
		}
	}
	return err
}

// maxFaults is how many faults of a backup are told at once.
const maxFaults = 10

// Instead names the newest whole backup of the same cluster that is another, as the end of a message.
func (b *Backup) Instead(all []*Backup) string {
	for _, other := range slices.Backward(all) {
		if other.Cluster == b.Cluster && other.Name != b.Name && other.Whole() {
			return fmt.Sprintf("; backup %s is whole", other.Name)
		}
	}
	return ""
}

// Open reads the stream of a shard. The caller closes it.
func (b *Backup) Open(ctx context.Context, s *Shard) io.ReadCloser {
	return readParts(ctx, b.place, folderOf(b.Cluster, b.Name), s)
}

// Remove deletes a backup, the manifest first: from then on there is none.
func (b *Backup) Remove(ctx context.Context) error {
	manifest := folderOf(b.Cluster, b.Name) + "/" + manifestName
	names := make([]string, 0, len(b.objects))
	for name := range b.objects {
		if name != manifest {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	if _, there := b.objects[manifest]; there {
		if err := b.place.bucket.remove(ctx, manifest); err != nil {
			return err
		}
	}
	return b.place.bucket.remove(ctx, names...)
}
