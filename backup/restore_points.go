package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
)

// RestorePoint is a named, consistent cut through the logs of all shards. If it includes a write, it includes
// every write that was acknowledged before that one was sent.
type RestorePoint struct {
	Name   string              `json:"name"`
	Time   int64               `json:"time"`   // Unix milliseconds
	Shards map[uint32]Position `json:"shards"` // the last included entry of each shard
	// SHA256 is the checksum of the JSON text with this field empty, as 64 hexadecimal digits. PutRestorePoint sets it in the
	// stored object.
	SHA256 string `json:"sha256"`

	users             []byte                    // restorePointTrailer.Users
	databases         []metadata.DatabaseConfig // restorePointTrailer.Databases
	splitTransactions metadata.DatabaseSet
	// SplitAllTransactions is the field of metadata.Cluster. It is stored with the users.
	SplitAllTransactions metadata.DatabaseSet `json:"-"`
	// Version is the metadata.Cluster.Version of the users, and is stored with them. It is 0 before release 0.10.0.
	Version uint64 `json:"-"`
}

// Position identifies an entry of a shard's log.
type Position struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
}

const (
	restorePointsDir     = "marks"
	restorePointSuffix   = ".json"
	maxRestorePointBytes = 1<<20 + maxUserBytes // bounded because there are at most as many shards as slots
)

var restorePointNamePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// Errors for an invalid or unknown restore point name.
var (
	ErrRestorePointName = errors.New("a restore point's name must have 1 to 64 letters, digits, dots, underscores and hyphens, and begin with a letter or a digit")
	ErrNoRestorePoint   = errors.New("there is no such restore point")
)

// CheckRestorePointName returns an error if name is not a valid name for a restore point.
func CheckRestorePointName(name string) error {
	if !restorePointNamePattern.MatchString(name) {
		return fmt.Errorf("%.100q: %w", name, ErrRestorePointName)
	}
	return nil
}

// ID returns the restore point's time and name, which distinguish it from others with the same name.
func (m *RestorePoint) ID() string {
	return time.UnixMilli(m.Time).UTC().Format(clockLayout) + "-" + m.Name
}

// validate returns an error unless the restore point has a valid name and time, and at least one shard, each with a
// nonzero ID, index and term.
func (m *RestorePoint) validate() error {
	if err := CheckRestorePointName(m.Name); err != nil {
		return err
	}
	if m.Time < 0 || m.Time > maxRestorePointTime || len(m.Shards) == 0 {
		return fmt.Errorf("restore point %s: time %d, %d shards", m.Name, m.Time, len(m.Shards))
	}
	for shard, at := range m.Shards {
		if shard == 0 || at.Index == 0 || at.Term == 0 {
			return fmt.Errorf("restore point %s: shard %d at index %d of term %d", m.Name, shard, at.Index, at.Term)
		}
	}
	return nil
}

// maxRestorePointTime is the end of the year 9999. Later times would not fit the fixed-width object names.
const maxRestorePointTime = 253_402_300_799_999

// encode validates the restore point and returns its JSON with the checksum set, followed by a restorePointTrailer if it has
// users.
func (m RestorePoint) encode() (text []byte, err error) {
	if err := m.validate(); err != nil {
		return nil, err
	}
	if m.SHA256, err = m.checksum(); err != nil {
		return nil, err
	}
	if text, err = json.Marshal(m); err != nil || !m.HasUsers() {
		return text, err
	}
	trailer, err := json.Marshal(restorePointTrailer{m.users, m.databases, m.splitTransactions, m.SplitAllTransactions, m.Version})
	return slices.Concat(text, []byte("\n"), trailer), err
}

// checksum computes the value of the SHA256 field.
func (m RestorePoint) checksum() (string, error) {
	m.SHA256 = ""
	text, err := json.Marshal(m)
	return fmt.Sprintf("%x", sha256.Sum256(text)), err
}

// decodeRestorePoint parses and verifies the output of encode. All errors wrap ErrDamaged.
func decodeRestorePoint(text []byte) (*RestorePoint, error) {
	if len(text) > maxRestorePointBytes {
		return nil, fmt.Errorf("%w: it has %d bytes", ErrDamaged, len(text))
	}
	m := &RestorePoint{}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(m); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if rest := bytes.TrimSpace(text[d.InputOffset():]); len(rest) > 0 {
		var trailer restorePointTrailer
		if err := json.Unmarshal(rest, &trailer); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
		}
		m.users, m.databases, m.splitTransactions = trailer.Users, trailer.Databases, trailer.SplitTransactions
		m.SplitAllTransactions, m.Version = trailer.SplitAllTransactions, trailer.Version
	}
	if sum, err := m.checksum(); err != nil || sum != m.SHA256 {
		return nil, fmt.Errorf("%w: its SHA-256 does not match", ErrDamaged)
	}
	if err := m.validate(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return m, nil
}

// PutRestorePoint stores a named restore point of a cluster.
func (p *Location) PutRestorePoint(ctx context.Context, clusterID string, m *RestorePoint) error {
	text, err := m.encode()
	if err != nil {
		return err
	}
	if !clusterIDPattern.MatchString(clusterID) {
		return fmt.Errorf("%.50q is not a cluster ID", clusterID)
	}
	return p.bucket.put(ctx, restorePointName(clusterID, m.ID()), text)
}

// restorePointName returns the object name of the named restore point with an ID.
func restorePointName(clusterID, id string) string {
	return path.Join(clusterID, restorePointsDir, id+restorePointSuffix)
}

// RestorePoints returns a cluster's named restore points in the order of the log. If some cannot be read, it returns the others along
// with an error that names the unreadable ones.
func (p *Location) RestorePoints(ctx context.Context, clusterID string) ([]RestorePoint, error) {
	return p.readRestorePoints(ctx, clusterID, func(string) bool { return true })
}

// readRestorePoints is RestorePoints for the restore points with certain IDs.
func (p *Location) readRestorePoints(ctx context.Context, clusterID string, isWanted func(id string) bool) (points []RestorePoint, err error) {
	dir := path.Join(clusterID, restorePointsDir) + "/"
	objects, err := p.bucket.listSizes(ctx, dir)
	if err != nil {
		return nil, fmt.Errorf("%s cannot be listed: %w", p.bucket.Describe(), err)
	}
	var faults []error
	for name := range objects {
		id, isOne := strings.CutSuffix(name[len(dir):], restorePointSuffix)
		if !isOne || strings.Contains(id, "/") || !isWanted(id) {
			continue
		}
		m, err := p.readRestorePoint(ctx, name)
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if err == nil && m.ID() != id {
			err = fmt.Errorf("%w: it contains restore point %s", ErrDamaged, m.ID())
		}
		switch {
		case err == nil:
			points = append(points, *m)
		case resultOf(err) != objectAbsent && len(faults) < maxFaults: // an absent one was deleted since the listing
			faults = append(faults, fmt.Errorf("%s: %w", name, err))
		}
	}
	slices.SortFunc(points, func(a, b RestorePoint) int {
		return cmp.Or(compareRestorePoints(&a, &b), strings.Compare(a.Name, b.Name))
	})
	return points, errors.Join(faults...)
}

// readRestorePoint fetches and decodes the restore point with the given object name. The error wraps ErrNotFound if it is
// missing, and ErrDamaged if it is corrupt.
func (p *Location) readRestorePoint(ctx context.Context, name string) (m *RestorePoint, err error) {
	_, err = p.bucket.get(ctx, name, func(text []byte) error {
		m, err = decodeRestorePoint(text)
		return err
	})
	return m, err
}

// RestorePoint returns the restore point with the given ID, or the newest one with the given name. The error wraps ErrNoRestorePoint if
// no readable one matches. It also fails if only some are readable, because another may be the newest.
func (p *Location) RestorePoint(ctx context.Context, clusterID, name string) (*RestorePoint, error) {
	points, err := p.readRestorePoints(ctx, clusterID, func(id string) bool {
		_, idName, _ := strings.Cut(id, "-")
		return id == name || idName == name
	})
	if len(points) == 0 {
		return nil, errors.Join(fmt.Errorf("%.100q: %w", name, ErrNoRestorePoint), err)
	}
	newest := &points[len(points)-1]
	if err != nil {
		return nil, fmt.Errorf("the newest restore point %s is unknown: %w\n--mark %s selects the newest readable one", name, err, newest.ID())
	}
	return newest, nil
}
