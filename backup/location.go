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

// Location is a bucket that holds the backups and archived logs of one or more clusters.
type Location struct {
	// Rest, if set, is called periodically while a log chunk is compressed and hashed, and may sleep to throttle that
	// work. Set it before using the Location.
	Rest func()

	bucket        retryingBucket
	keys          keyring
	markerMissing bool // larder.json was missing when the location was opened
}

// throttleFunc returns Rest, or a no-op if it is nil.
func (p *Location) throttleFunc() func() {
	if p.Rest == nil {
		return func() {}
	}
	return p.Rest
}

// locationFormat is the version of the object layout that this build writes, and the highest that it reads.
const locationFormat = 1

const markerName = "larder.json"

// marker is the content of larder.json, which identifies a backup location.
type marker struct {
	Format int `json:"format"`
}

// Errors from opening a location or selecting a backup.
var (
	ErrNoLocation = errors.New("it holds no Larder backups")
	ErrMarker     = errors.New(markerName + " is damaged") // always together with ErrNoLocation
	ErrNoBackup   = errors.New("there is no such backup")
	ErrClusters   = errors.New("has backups of several clusters")
)

// ErrVanished means that a location has lost all its objects since it was written.
var ErrVanished = errors.New("the backups that were stored there have vanished")

// Vanished returns ErrVanished for a bucket, with the remedy.
func Vanished(b Bucket) error {
	return fmt.Errorf("%s: %w: mount its file system. If they were deleted on purpose, begin again with larder backup now --to LOCATION",
		b.Describe(), ErrVanished)
}

// Open opens an existing backup location for reading. The error wraps ErrNoLocation if the bucket is not a backup
// location, and ErrNewer if its format is unknown. Call Unlock to read encrypted objects.
func Open(ctx context.Context, b Bucket) (*Location, error) { return open(ctx, b, initialRetryDelay) }

// open is Open with a configurable initial retry delay.
func open(ctx context.Context, b Bucket, pause time.Duration) (*Location, error) {
	p := &Location{bucket: retryingBucket{b, pause}}
	text, err := p.bucket.get(ctx, markerName, nil)
	if errors.Is(err, ErrNotFound) {
		// The marker is the oldest object, so a lifecycle rule deletes it first. A replica of the bucket may also receive it last.
		ids, err := p.listClusters(ctx, "")
		if err != nil {
			return nil, err
		}
		if len(ids) == 0 {
			return nil, fmt.Errorf("%s: %w: %s is missing; check the path", b.Describe(), ErrNoLocation, markerName)
		}
		p.markerMissing = true
		return p, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%s cannot be read: %w", b.Describe(), err)
	}
	var m marker
	if err := json.Unmarshal(text, &m); err != nil || m.Format < 1 {
		return nil, fmt.Errorf("%s: %w; it should contain %s: %w", b.Describe(), ErrMarker, markerText(), errors.Join(err, ErrNoLocation))
	}
	if m.Format > locationFormat {
		return nil, fmt.Errorf("%s: %w: its backups have format %d, but this release supports format %d", b.Describe(), ErrNewer, m.Format, locationFormat)
	}
	return p, nil
}

// markerText returns the content of larder.json that this build writes.
func markerText() []byte {
	text, _ := json.Marshal(marker{locationFormat}) // cannot fail
	return text
}

// Create opens a backup location for writing, and initializes the bucket if it is empty. Each element of encryptTo is
// an age public key or the path of a file with such keys. Without any, data is stored unencrypted.
func Create(ctx context.Context, b Bucket, encryptTo []string) (*Location, error) {
	return create(ctx, b, encryptTo, initialRetryDelay)
}

// create is Create with a configurable initial retry delay.
func create(ctx context.Context, b Bucket, encryptTo []string, pause time.Duration) (*Location, error) {
	public, err := ParsePublicKeys(encryptTo)
	if err != nil {
		return nil, err
	}
	p, err := open(ctx, b, pause)
	if errors.Is(err, ErrNoLocation) {
		p, err = initLocation(ctx, b, pause, err)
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

// initLocation writes the marker to an empty bucket. If the bucket holds other objects, it fails with openErr, the
// error that open returned.
func initLocation(ctx context.Context, b Bucket, pause time.Duration, openErr error) (*Location, error) {
	p := &Location{bucket: retryingBucket{b, pause}}
	first := ""
	if err := p.bucket.scan(ctx, "", "", func(o Object) bool {
		first = o.Name
		return false
	}); err != nil {
		return nil, err
	}
	if first != "" {
		if made, err := open(ctx, b, pause); !errors.Is(err, ErrNoLocation) { // another node initialized it concurrently
			return made, err
		}
		return nil, fmt.Errorf("%w; it contains other objects, such as %s: choose a new or empty directory", openErr, first)
	}
	if err := p.bucket.put(ctx, markerName, markerText()); err != nil {
		return nil, fmt.Errorf("%s cannot be written: %w", b.Describe(), err)
	}
	return p, nil
}

// Backup describes the stored objects of one backup, which may be unfinished, damaged or expired.
type Backup struct {
	Cluster  string
	Name     string
	Manifest *Manifest // nil if it is missing or unreadable
	Fault    error     // nil if the backup is not expired and all its objects exist with the right sizes
	Ended    time.Time // when Prune expired the backup; zero if it has not
	Found    int       // number of objects
	Stored   int64     // total size of the objects
	location *Location
	// sizes by name
	objects     map[string]int64
	coldObjects []string // see Object.isCold
}

// Whole reports whether the backup is intact according to its manifest and the listing. It does not read the data; see
// Verify.
func (b *Backup) Whole() bool { return b.Fault == nil }

// isReadable reports whether all the backup's objects exist. Unlike Whole, it is also true for an expired backup.
func (b *Backup) isReadable() bool { return b.Fault == nil || errors.Is(b.Fault, ErrEnded) }

// ErrUnfinished means that a backup has no manifest, because it is in progress or was interrupted.
var ErrUnfinished = errors.New("it is being taken, or was interrupted: it has no manifest")

// ErrEnded means that Prune has expired a backup. Its parts remain for a day, so that a restore in progress can finish.
var ErrEnded = errors.New("it has expired: its parts are deleted after a day")

// expiredSuffix ends the name of an expired backup's manifest. The rest of the name is the time of expiry.
const expiredSuffix = ".ended"

// expiredManifestName returns the base name that a manifest gets when its backup expires at the given time.
func expiredManifestName(now time.Time) string { return now.UTC().Format(nameLayout) + expiredSuffix }

// findExpiredManifest returns the name and expiry time of the backup's most recently expired manifest, or "" if there
// is none.
func (b *Backup) findExpiredManifest() (name string, ended time.Time) {
	for object := range b.objects {
		if at, is := strings.CutSuffix(path.Base(object), expiredSuffix); is && object > name {
			if t, err := time.Parse(nameLayout, at); err == nil {
				name, ended = object, t
			}
		}
	}
	return name, ended
}

// List returns the backups of the clusters whose IDs begin with clusterID, ordered by cluster and then by log position. It
// includes unfinished, damaged and expired backups; see Backup.Fault.
func (p *Location) List(ctx context.Context, clusterID string) ([]*Backup, error) {
	for attempt := 1; ; attempt++ {
		objects, err := p.backupObjects(ctx, clusterID)
		if err != nil {
			return nil, err
		}
		list, err := p.backupsOf(ctx, objects)
		wasPruned := func(b *Backup) bool { return errors.Is(b.Fault, ErrNotFound) } // its manifest was listed
		if attempt == minAttempts || !slices.ContainsFunc(list, wasPruned) {
			return list, err
		}
	}
}

// backupsOf groups listed objects into backups, and reads their manifests.
func (p *Location) backupsOf(ctx context.Context, objects []Object) ([]*Backup, error) {
	found := map[string]*Backup{}
	for _, o := range objects {
		at := strings.SplitN(o.Name, "/", 4)
		if len(at) < 4 || !clusterIDPattern.MatchString(at[0]) || at[1] != "backups" || !backupNamePattern.MatchString(at[2]) {
			continue
		}
		dir := backupDir(at[0], at[2])
		b := found[dir]
		if b == nil {
			b = &Backup{Cluster: at[0], Name: at[2], location: p, objects: map[string]int64{}}
			found[dir] = b
		}
		b.objects[o.Name] = o.Size
		b.Found++
		b.Stored += o.Size
		if o.isCold() {
			b.coldObjects = append(b.coldObjects, o.Name)
		}
	}
	list := make([]*Backup, 0, len(found))
	for _, b := range found {
		if b.loadManifest(ctx); ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		list = append(list, b)
	}
	slices.SortFunc(list, func(a, b *Backup) int {
		return cmp.Or(strings.Compare(a.Cluster, b.Cluster), a.startTime().Compare(b.startTime()), strings.Compare(a.Name, b.Name))
	})
	for rest := list; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Cluster == rest[0].Cluster {
			n++
		}
		sortByPosition(rest[:n])
		rest = rest[n:]
	}
	return list, nil
}

// loadManifest reads the backup's manifest and compares it with the listed objects. It records any problem in b.Fault,
// so that other backups stay usable. A reader that skips the backup must consider resultOf(b.Fault).
func (b *Backup) loadManifest(ctx context.Context) {
	name := backupDir(b.Cluster, b.Name) + "/" + manifestName
	if _, there := b.objects[name]; !there {
		if name, b.Ended = b.findExpiredManifest(); name == "" {
			b.Fault = ErrUnfinished
			return
		}
	}
	var m *Manifest
	_, err := b.location.bucket.get(ctx, name, func(text []byte) (err error) {
		m, err = decodeManifest(text)
		return err
	})
	if resultOf(err) == objectUnreadable {
		b.Fault = fmt.Errorf("%s cannot be read: %w", name, err)
		return
	}
	if err == nil && (m.Cluster() != b.Cluster || m.Name != b.Name) {
		err = fmt.Errorf("%w: it belongs to backup %s of cluster %s", ErrManifest, m.Name, m.Cluster())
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

// Reachable returns nil if the location can be read and still has the backup's manifest, expired or not.
func (b *Backup) Reachable(ctx context.Context) error {
	dir := backupDir(b.Cluster, b.Name) + "/"
	_, err := b.location.bucket.get(ctx, dir+manifestName, nil)
	if !errors.Is(err, ErrNotFound) {
		return err
	}
	there, failed := b.location.bucket.listSizes(ctx, dir)
	if failed != nil {
		return failed
	}
	for name := range there { // the backup may have expired since it was listed
		if strings.HasSuffix(name, expiredSuffix) {
			return nil
		}
	}
	return err
}

// maxFaults limits the number of problems reported in one error.
const maxFaults = 10

// Instead returns a suffix for an error message that names the newest other intact backup of the same cluster, or "" if
// there is none.
func (b *Backup) Instead(all []*Backup) string {
	for _, other := range slices.Backward(all) {
		if other.Cluster == b.Cluster && other.Name != b.Name && other.Whole() {
			return fmt.Sprintf("; backup %s is complete", other.Name)
		}
	}
	return ""
}

// Open returns a shard's snapshot stream. The caller must close it.
func (b *Backup) Open(ctx context.Context, s *Shard) io.ReadCloser {
	return readParts(ctx, b.location, backupDir(b.Cluster, b.Name), s)
}

// Remove deletes the backup. The manifest goes first, so that a partially deleted backup is never taken for complete. An expired
// manifest goes last, so that the backup is not taken for an interrupted one.
func (b *Backup) Remove(ctx context.Context) error {
	manifest := backupDir(b.Cluster, b.Name) + "/" + manifestName
	names := make([]string, 0, len(b.objects))
	var expired []string
	for name := range b.objects {
		if strings.HasSuffix(name, expiredSuffix) {
			expired = append(expired, name)
		} else if name != manifest {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	if _, there := b.objects[manifest]; there {
		if err := b.location.bucket.remove(ctx, manifest); err != nil {
			return err
		}
	}
	if err := b.location.bucket.remove(ctx, names...); err != nil || len(expired) == 0 {
		return err
	}
	return b.location.bucket.remove(ctx, expired...)
}
