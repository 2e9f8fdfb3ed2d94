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
)

// Mark is a named cut through the logs of all shards. If a write is below it, so is everything that was acknowledged before
// that write was sent.
type Mark struct {
	Name   string              `json:"name"`
	Time   int64               `json:"time"`   // Unix milliseconds
	Shards map[uint32]Position `json:"shards"` // the last entry of each that belongs to the cut
	// SHA256 is the sum of the JSON text with this field empty, 64 hexadecimal digits. PutMark sets it.
	SHA256 string `json:"sha256"`

	users []byte // markTrailer.Users
}

// Position is an entry of a shard's log.
type Position struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
}

const (
	markFolder = "marks"
	markSuffix = ".json"
	maxMark    = 1<<20 + maxUserBytes // bytes: there are at most as many shards as slots
)

var isMark = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// Errors about the name of a mark.
var (
	ErrMarkName = errors.New("a mark's name has 1 to 64 letters, digits, dots, underscores and hyphens, and begins with a letter or a digit")
	ErrNoMark   = errors.New("there is no such mark")
)

// CheckMarkName refuses what cannot name a mark.
func CheckMarkName(name string) error {
	if !isMark.MatchString(name) {
		return fmt.Errorf("%.100q: %w", name, ErrMarkName)
	}
	return nil
}

// ID is the mark's time and name, which tell it from others of the same name.
func (m *Mark) ID() string { return time.UnixMilli(m.Time).UTC().Format(clockLayout) + "-" + m.Name }

func (m *Mark) validate() error {
	if err := CheckMarkName(m.Name); err != nil {
		return err
	}
	if m.Time < 0 || m.Time > maxMarkTime || len(m.Shards) == 0 {
		return fmt.Errorf("mark %s: time %d, %d shards", m.Name, m.Time, len(m.Shards))
	}
	for shard, at := range m.Shards {
		if shard == 0 || at.Index == 0 || at.Term == 0 {
			return fmt.Errorf("mark %s: shard %d at index %d of term %d", m.Name, shard, at.Index, at.Term)
		}
	}
	return nil
}

// maxMarkTime is the end of the year 9999: later ones have no name of the same length.
const maxMarkTime = 253_402_300_799_999

func (m Mark) encode() (text []byte, err error) {
	if err := m.validate(); err != nil {
		return nil, err
	}
	if m.SHA256, err = m.sum(); err != nil {
		return nil, err
	}
	if text, err = json.Marshal(m); err != nil || !m.HasUsers() {
		return text, err
	}
	trailer, err := json.Marshal(markTrailer{m.users})
	return slices.Concat(text, []byte("\n"), trailer), err
}

func (m Mark) sum() (string, error) {
	m.SHA256 = ""
	text, err := json.Marshal(m)
	return fmt.Sprintf("%x", sha256.Sum256(text)), err
}

func decodeMark(text []byte) (*Mark, error) {
	if len(text) > maxMark {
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
		m.users = trailer.Users
	}
	if sum, err := m.sum(); err != nil || sum != m.SHA256 {
		return nil, fmt.Errorf("%w: its SHA-256 is another", ErrDamaged)
	}
	if err := m.validate(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return m, nil
}

// PutMark stores a mark of a cluster.
func (p *Place) PutMark(ctx context.Context, clusterID string, m *Mark) error {
	text, err := m.encode()
	if err != nil {
		return err
	}
	if !isCluster.MatchString(clusterID) {
		return fmt.Errorf("%.50q is no cluster's ID", clusterID)
	}
	return p.bucket.put(ctx, path.Join(clusterID, markFolder, m.ID()+markSuffix), text)
}

// Marks lists the marks of a cluster, the oldest first. One that cannot be read is left out, and the error names it; the
// others are there all the same.
func (p *Place) Marks(ctx context.Context, clusterID string) (marks []Mark, err error) {
	folder := path.Join(clusterID, markFolder) + "/"
	objects, err := p.bucket.objects(ctx, folder)
	if err != nil {
		return nil, fmt.Errorf("%s cannot be listed: %w", p.bucket.Describe(), err)
	}
	var faults []error
	for name := range objects {
		id, isOne := strings.CutSuffix(name[len(folder):], markSuffix)
		if !isOne || strings.Contains(id, "/") {
			continue
		}
		m, err := p.readMark(ctx, name)
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if err == nil && m.ID() != id {
			err = fmt.Errorf("%w: it is mark %s", ErrDamaged, m.ID())
		}
		switch {
		case err == nil:
			marks = append(marks, *m)
		case !errors.Is(err, ErrNotFound) && len(faults) < maxFaults: // one that is gone was deleted meanwhile
			faults = append(faults, fmt.Errorf("%s: %w", name, err))
		}
	}
	slices.SortFunc(marks, func(a, b Mark) int { return cmp.Or(cmp.Compare(a.Time, b.Time), strings.Compare(a.Name, b.Name)) })
	return marks, errors.Join(faults...)
}

func (p *Place) readMark(ctx context.Context, name string) (m *Mark, err error) {
	_, err = p.bucket.get(ctx, name, func(text []byte) error {
		m, err = decodeMark(text)
		return err
	})
	return m, err
}

// Mark finds a mark by its name, the newest of several, or by its ID.
func (p *Place) Mark(ctx context.Context, clusterID, name string) (*Mark, error) {
	marks, err := p.Marks(ctx, clusterID)
	for _, m := range slices.Backward(marks) {
		if m.Name == name || m.ID() == name {
			return &m, nil
		}
	}
	return nil, errors.Join(fmt.Errorf("%.100q: %w", name, ErrNoMark), err)
}
