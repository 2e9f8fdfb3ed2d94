package archiver

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"

	"github.com/larder-db/larder/backup"
	"github.com/larder-db/larder/internal/redact"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/work"
)

// OpenBucket opens the bucket for a backup location. Relative paths are rejected: the server's working directory is its
// data directory, so such a backup would be lost together with the data.
func OpenBucket(location string) (backup.Bucket, error) {
	if !strings.Contains(location, "://") && !filepath.IsAbs(location) {
		return nil, fmt.Errorf("%.200q is not an absolute path", redact.Location(location))
	}
	return backup.At(location, rand.Uint64)
}

// ErrNoLocation is returned when an operation needs a backup location and none is configured.
var ErrNoLocation = errors.New("backup-to is not set")

var errNoBucket = errors.New("invalid backup location")

// isUnusableLocation reports whether an error from Location is permanent until an operator intervenes.
func isUnusableLocation(err error) bool {
	causes := []error{errNoBucket, backup.ErrNoLocation, backup.ErrNewer, backup.ErrOtherWriter, backup.ErrVanished}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// maxLocationRequests limits the admin API requests that wait for backup-to. On a hung file system each one blocks a
// thread.
const maxLocationRequests = 8

var errLocationBusy = errors.New("too many requests are waiting for backup-to: try again later")

// beginLocationRequest admits an admin API request that accesses backup-to, or returns errLocationBusy. Calls that use
// the returned context retry only briefly. The caller calls done when the request ends.
func (s *Service) beginLocationRequest(ctx context.Context) (brief context.Context, done func(), err error) {
	if s.locationRequests.Add(1) > maxLocationRequests {
		s.locationRequests.Add(-1)
		return nil, nil, errLocationBusy
	}
	return backup.WithRetries(ctx, &backup.Retries{Brief: true}), func() { s.locationRequests.Add(-1) }, nil
}

// openedLocation is an open backup location, with the directives that it was opened with.
type openedLocation struct {
	*backup.Location
	bucket    backup.Bucket
	to        string
	encryptTo []string
	keyFiles  backup.KeyFileVersion
}

// matches reports whether p was opened with the backup-to and encryption recipients of v. p may be nil.
func (p *openedLocation) matches(v *config.Backup) bool {
	return p != nil && p.to == v.To && slices.Equal(p.encryptTo, v.EncryptTo) && p.keyFiles == backup.ReadKeyFileVersion(p.keyFiles, v.EncryptTo...)
}

// Location returns the backup location that backup-to names, initializing it if the bucket is empty. The location
// stays open until the directives or their key files change. Location is safe for concurrent use, and blocks for as
// long as the bucket does.
func (s *Service) Location(ctx context.Context) (*backup.Location, error) {
	p, err := s.openLocation(ctx)
	if err != nil {
		return nil, err
	}
	return p.Location, nil
}

// openLocation returns the cached backup location, or opens the configured one and stores a claim there.
func (s *Service) openLocation(ctx context.Context) (*openedLocation, error) {
	v := &s.config.Load().Backup
	if v.To == "" {
		return nil, ErrNoLocation
	}
	if p := s.location.Load(); p.matches(v) {
		return p, nil
	}
	if warning := backup.EndpointWarning(v.To); warning != "" && s.lastWarning.Swap(warning) != warning {
		s.log.Warn(warning)
	}
	bucket, err := s.node.OpenBucket(v.To)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoBucket, err)
	}
	bucket = s.pacer.Pace(backup.Patient(bucket))
	if err := s.checkPresent(ctx, bucket, v.To); err != nil {
		return nil, err
	}
	keyFiles := backup.ReadKeyFileVersion(backup.KeyFileVersion{}, v.EncryptTo...) // first, so that a concurrent change is detected
	location, err := backup.Create(ctx, bucket, v.EncryptTo)
	if err != nil {
		return nil, err
	}
	leave, err := s.claims.enter(ctx, v.To)
	if err != nil {
		return nil, err
	}
	defer leave()
	if p := s.location.Load(); p.matches(v) {
		return p, nil
	}
	if err := s.claim(ctx, location, v.To); err != nil {
		return nil, err
	}
	location.Rest = s.node.NewTask(work.Upload).Step
	p := &openedLocation{location, bucket, v.To, v.EncryptTo, keyFiles}
	for {
		old := s.location.Load()
		if old.matches(v) { // another goroutine opened it first
			return old, nil
		}
		if s.location.CompareAndSwap(old, p) {
			return p, nil
		}
	}
}

// checkPresent returns backup.ErrVanished if the node has last written to the location to, and that is empty now.
func (s *Service) checkPresent(ctx context.Context, bucket backup.Bucket, to string) error {
	last, err := loadClaim(s.config.Load().Dir)
	if err != nil || last.Location != to {
		return err
	}
	_, err = backup.Open(ctx, bucket)
	if errors.Is(err, backup.ErrNoLocation) && !errors.Is(err, backup.ErrMarker) {
		return backup.Vanished(bucket)
	}
	return err
}
