package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/server/config"
)

// OpenBucket finds the bucket that backup-to names; tests have others. A server runs in its data folder, where a relative path
// would lead: such a backup would be lost with the data.
var OpenBucket = func(place string) (backup.Bucket, error) {
	if !strings.Contains(place, "://") && !filepath.IsAbs(place) {
		return nil, fmt.Errorf("%.200q does not begin at the root: name the whole path", place)
	}
	return backup.At(place, RandomID)
}

// ErrNoBackupTo says that the cluster keeps no backups by itself.
var ErrNoBackupTo = errors.New("backup-to is not set")

var errNoBucket = errors.New("it names no place for backups")

// isWrongPlace says whether an error of BackupPlace stays until somebody changes something.
func isWrongPlace(err error) bool {
	return errors.Is(err, errNoBucket) || errors.Is(err, backup.ErrNoPlace) || errors.Is(err, backup.ErrNewer) || errors.Is(err, backup.ErrOtherWriter)
}

// mostAsking is how many requests of the admin API may wait for backup-to. A folder that hangs keeps a thread for each of them.
const mostAsking = 8

var errPlaceBusy = errors.New("other requests wait for backup-to already: try it again later")

// asksPlace is called before a client's request to backup-to, and done after it. Calls with the context that it returns fail soon if
// the place does not answer.
func (n *Node) asksPlace(ctx context.Context) (brief context.Context, done func(), err error) {
	if n.asking.Add(1) > mostAsking {
		n.asking.Add(-1)
		return nil, nil, errPlaceBusy
	}
	return backup.WithRetries(ctx, &backup.Retries{Brief: true}), func() { n.asking.Add(-1) }, nil
}

// openedPlace is backup-to as it was opened.
type openedPlace struct {
	*backup.Place
	bucket    backup.Bucket
	to        string
	encryptTo []string
}

func (p *openedPlace) isOf(v *config.Backup) bool {
	return p != nil && p.to == v.To && slices.Equal(p.encryptTo, v.EncryptTo)
}

// BackupPlace is where this node keeps backups and logs. An empty bucket is made a place for them. It stays open until the
// directives name another. It may be called by any goroutine, and takes as long as the bucket does.
func (n *Node) BackupPlace(ctx context.Context) (*backup.Place, error) {
	p, err := n.openPlace(ctx)
	if err != nil {
		return nil, err
	}
	return p.Place, nil
}

func (n *Node) openPlace(ctx context.Context) (*openedPlace, error) {
	v := &n.config.Load().Backup
	if v.To == "" {
		return nil, ErrNoBackupTo
	}
	if p := n.backupPlace.Load(); p.isOf(v) {
		return p, nil
	}
	bucket, err := OpenBucket(v.To)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoBucket, err)
	}
	bucket = n.pacer.Pace(backup.Patient(bucket))
	place, err := backup.Create(ctx, bucket, v.EncryptTo)
	if err != nil {
		return nil, err
	}
	leave, err := n.claims.enter(ctx, v.To)
	if err != nil {
		return nil, err
	}
	defer leave()
	if p := n.backupPlace.Load(); p.isOf(v) {
		return p, nil
	}
	if err := n.claim(ctx, place); err != nil {
		return nil, err
	}
	place.Rest = n.newPace(spareCost)
	p := &openedPlace{place, bucket, v.To, v.EncryptTo}
	for {
		old := n.backupPlace.Load()
		if old.isOf(v) { // somebody else was faster
			return old, nil
		}
		if n.backupPlace.CompareAndSwap(old, p) {
			return p, nil
		}
	}
}
