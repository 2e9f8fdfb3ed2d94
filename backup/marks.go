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

	"github.com/larder-db/larder/cluster"
)

// Mark is a restore point: a named, consistent cut through the logs of all shards. If it includes a write, it includes
// every write that was acknowledged before that one was sent.
type Mark struct {
	Name   string              `json:"name"`
	Time   int64               `json:"time"`   // Unix milliseconds
	Shards map[uint32]Position `json:"shards"` // the last included entry of each shard
	// SHA256 is the checksum of the JSON text with this field empty, as 64 hexadecimal digits. PutMark sets it in the
	// stored object.
	SHA256 string `json:"sha256"`

	users             []byte                   // markTrailer.Users
	databases         []cluster.DatabaseConfig // markTrailer.Databases
	splitTransactions cluster.DatabaseSet
	// SplitAllTransactions is the field of cluster.Document. It is stored with the users.
	SplitAllTransactions cluster.DatabaseSet `json:"-"`
	// Version is the cluster.Document.Version of the users, and is stored with them. It is 0 before release 0.10.0.
	Version uint64 `json:"-"`
}

// Position identifies an entry of a shard's log.
type Position struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
}

const (
	marksDir     = "marks"
	markSuffix   = ".json"
	maxMarkBytes = 1<<20 + maxUserBytes // bounded because there are at most as many shards as slots
)

var markNamePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// Errors for an invalid or unknown restore point name.
var (
	ErrMarkName = errors.New("a restore point's name must have 1 to 64 letters, digits, dots, underscores and hyphens, and begin with a letter or a digit")
	ErrNoMark   = errors.New("there is no such restore point")
)

// CheckMarkName returns an error if name is not a valid name for a restore point.
func CheckMarkName(name string) error {
	if !markNamePattern.MatchString(name) {
		return fmt.Errorf("%.100q: %w", name, ErrMarkName)
	}
	return nil
}

// ID returns the restore point's time and name, which distinguish it from others with the same name.
func (m *Mark) ID() string { return time.UnixMilli(m.Time).UTC().Format(clockLayout) + "-" + m.Name }

// validate returns an error unless the restore point has a valid name and time, and at least one shard, each with a
// nonzero ID, index and term.
func (m *Mark) validate() error {
	if err := CheckMarkName(m.Name); err != nil {
		return err
	}
	if m.Time < 0 || m.Time > maxMarkTime || len(m.Shards) == 0 {
		return fmt.Errorf("restore point %s: time %d, %d shards", m.Name, m.Time, len(m.Shards))
	}
	for shard, at := range m.Shards {
		if shard == 0 || at.Index == 0 || at.Term == 0 {
			return fmt.Errorf("restore point %s: shard %d at index %d of term %d", m.Name, shard, at.Index, at.Term)
		}
	}
	return nil
}

// maxMarkTime is the end of the year 9999. Later times would not fit the fixed-width object names.
const maxMarkTime = 253_402_300_799_999

// encode validates the restore point and returns its JSON with the checksum set, followed by a markTrailer if it has
// users.
func (m Mark) encode() (text []byte, err error) {
	if err := m.validate(); err != nil {
		return nil, err
	}
	if m.SHA256, err = m.checksum(); err != nil {
		return nil, err
	}
	if text, err = json.Marshal(m); err != nil || !m.HasUsers() {
		return text, err
	}
	trailer, err := json.Marshal(markTrailer{m.users, m.databases, m.splitTransactions, m.SplitAllTransactions, m.Version})
	return slices.Concat(text, []byte("\n"), trailer), err
}

// checksum computes the value of the SHA256 field.
func (m Mark) checksum() (string, error) {
	m.SHA256 = ""
	text, err := json.Marshal(m)
	return fmt.Sprintf("%x", sha256.Sum256(text)), err
}

// decodeMark parses and verifies the output of encode. All errors wrap ErrDamaged.
func decodeMark(text []byte) (*Mark, error) {
	if len(text) > maxMarkBytes {
		return nil, fmt.Errorf("%w: it has %d bytes", ErrDamaged, len(text))
	}
	m := &Mark{}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(m); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if rest := bytes.TrimSpace(text[d.InputOffset():]); len(rest) > 0 {
		var trailer markTrailer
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

// PutMark stores a named restore point of a cluster.
func (p *Place) PutMark(ctx context.Context, clusterID string, m *Mark) error {
	text, err := m.encode()
	if err != nil {
		return err
	}
	if !clusterIDPattern.MatchString(clusterID) {
		return fmt.Errorf("%.50q is not a cluster ID", clusterID)
	}
	return p.bucket.put(ctx, markName(clusterID, m.ID()), text)
}

// markName returns the object name of the named restore point with an ID.
func markName(clusterID, id string) string { return path.Join(clusterID, marksDir, id+markSuffix) }

// Marks returns a cluster's named restore points in the order of the log. If some cannot be read, it returns the others along
// with an error that names the unreadable ones.
func (p *Place) Marks(ctx context.Context, clusterID string) ([]Mark, error) {
	return p.readMarks(ctx, clusterID, func(string) bool { return true })
}

// readMarks is Marks for the restore points with certain IDs.
func (p *Place) readMarks(ctx context.Context, clusterID string, isWanted func(id string) bool) (marks []Mark, err error) {
	dir := path.Join(clusterID, marksDir) + "/"
	objects, err := p.bucket.listSizes(ctx, dir)
	if err != nil {
		return nil, fmt.Errorf("%s cannot be listed: %w", p.bucket.Describe(), err)
	}
	var faults []error
	for name := range objects {
		id, isOne := strings.CutSuffix(name[len(dir):], markSuffix)
		if !isOne || strings.Contains(id, "/") || !isWanted(id) {
			continue
		}
		m, err := p.readMark(ctx, name)
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if err == nil && m.ID() != id {
			err = fmt.Errorf("%w: it contains restore point %s", ErrDamaged, m.ID())
		}
		switch {
		case err == nil:
			marks = append(marks, *m)
		case resultOf(err) != objectAbsent && len(faults) < maxFaults: // an absent one was deleted since the listing
			faults = append(faults, fmt.Errorf("%s: %w", name, err))
		}
	}
	slices.SortFunc(marks, func(a, b Mark) int { return cmp.Or(compareMarks(&a, &b), strings.Compare(a.Name, b.Name)) })
	return marks, errors.Join(faults...)
}

// readMark fetches and decodes the restore point with the given object name. The error wraps ErrNotFound if it is
// missing, and ErrDamaged if it is corrupt.
func (p *Place) readMark(ctx context.Context, name string) (m *Mark, err error) {
	_, err = p.bucket.get(ctx, name, func(text []byte) error {
		m, err = decodeMark(text)
		return err
	})
	return m, err
}

// Mark returns the restore point with the given ID, or the newest one with the given name. The error wraps ErrNoMark if
// no readable one matches. It also fails if only some are readable, because another may be the newest.
func (p *Place) Mark(ctx context.Context, clusterID, name string) (*Mark, error) {
	marks, err := p.readMarks(ctx, clusterID, func(id string) bool {
		_, idName, _ := strings.Cut(id, "-")
		return id == name || idName == name
	})
	if len(marks) == 0 {
		return nil, errors.Join(fmt.Errorf("%.100q: %w", name, ErrNoMark), err)
	}
	newest := &marks[len(marks)-1]
	if err != nil {
		return nil, fmt.Errorf("the newest restore point %s is unknown: %w\n--mark %s selects the newest readable one", name, err, newest.ID())
	}
	return newest, nil
}
