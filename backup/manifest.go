package backup

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"iter"
	"path"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/internal/arch"
)

// Format is the highest manifest version that this build reads and writes. Format 2 added encrypted parts, compact
// snapshots, and logs that end at a restore point. Format 3 added SealedUsers, and is written only with them.
const Format = 3

// Manifest describes the contents of a backup.
type Manifest struct {
	Format       int    `json:"format"`
	Release      string `json:"release"`       // the release that wrote the backup
	FeatureLevel int    `json:"feature_level"` // the cluster's
	Name         string `json:"name"`
	Begun        int64  `json:"begun"` // Unix milliseconds; every write acknowledged earlier is included
	Ended        int64  `json:"ended"`
	// Metadata is the cluster metadata, including the cluster ID, the hash seed and each shard's slots.
	Metadata metadata.Cluster `json:"document"`
	Shards   []Shard          `json:"shards"` // ordered by ID
	// Marked is the time of the restore point at which the backup's logs end, in Unix milliseconds, or 0 if it has no
	// logs.
	Marked int64 `json:"marked,omitempty"`
	// Lock is an empty message encrypted for the same keys as the parts, used to test an identity. It is empty if the
	// backup is not encrypted.
	Lock []byte `json:"lock,omitempty"`
	// SealedUsers replaces Metadata.Users in an encrypted backup. Plan.Metadata decrypts it.
	SealedUsers []byte `json:"sealed_users,omitempty"`
	// Architecture is Options.Architecture. It is stored in the envelope, where earlier releases ignore it.
	Architecture string `json:"-"`
}

// Origin returns the engine.Options.Origin for replaying the log that follows the backup. If that was not recorded, it is
// the architecture of this build.
func (m *Manifest) Origin() string {
	return cmp.Or(m.Metadata.FinalizedOn, m.Architecture, arch.Native)
}

// Shard describes one shard's snapshot in a backup: its state as of one log entry.
type Shard struct {
	ID      uint32 `json:"id"`
	Index   uint64 `json:"index"` // of the last entry in the snapshot
	Term    uint64 `json:"term"`  // of that entry
	Clock   int64  `json:"clock"` // the highest timestamp of an applied entry, Unix milliseconds
	State   int    `json:"state"` // format version of the keyspace state
	Keys    int64  `json:"keys"`
	Records uint64 `json:"records"`
	Bytes   uint64 `json:"bytes"`  // of the records' keys and values
	Digest  string `json:"digest"` // of the stream's records, 32 hexadecimal digits
	Parts   []Part `json:"parts"`
	// RestorePoint is the shard's position in the backup's restore point. Log leads from the snapshot to it.
	RestorePoint Position  `json:"mark,omitzero"`
	Log          []LogPart `json:"log,omitempty"`
}

// position returns the last entry in the snapshot.
func (s *Shard) position() Position { return Position{Index: s.Index, Term: s.Term} }

// LogPart describes a log chunk that belongs to a backup.
type LogPart struct {
	Name string `json:"name"` // relative to the shard's directory
	Size int64  `json:"size"`
}

// Part describes an object that holds part of a shard's snapshot stream.
type Part struct {
	Size   int64  `json:"size"`
	SHA256 string `json:"sha256"` // 64 hexadecimal digits
}

// Cluster returns the cluster ID.
func (m *Manifest) Cluster() string { return m.Metadata.ClusterID }

// Keys returns the number of keys in all shards.
func (m *Manifest) Keys() (n int64) {
	for _, s := range m.Shards {
		n += s.Keys
	}
	return n
}

// Size returns the stored size of all parts and log chunks in bytes.
func (m *Manifest) Size() (n int64) {
	for _, s := range m.Shards {
		n += s.Size()
	}
	return n
}

// Size returns the stored size of the shard's parts and log chunks in bytes.
func (s *Shard) Size() (n int64) {
	for _, p := range s.Parts {
		n += p.Size
	}
	for _, p := range s.Log {
		n += p.Size
	}
	return n
}

// Time returns the backup's start time.
func (m *Manifest) Time() time.Time { return time.UnixMilli(m.Begun).UTC() }

const manifestName = "manifest.json"

// backupDir returns the directory of the named backup, or that of all the cluster's backups if name is empty.
func backupDir(clusterID, name string) string { return path.Join(clusterID, "backups", name) }

func (m *Manifest) dir() string { return backupDir(m.Cluster(), m.Name) }

// partName returns the object name of a shard's part in the given backup directory.
func partName(dir string, shard uint32, part int) string {
	return path.Join(shardDir(dir, shard), fmt.Sprintf("%06d.part", part))
}

// shardDir returns a shard's subdirectory of a backup directory.
func shardDir(dir string, shard uint32) string {
	return path.Join(dir, "shard-"+strconv.FormatUint(uint64(shard), 10))
}

var (
	backupNamePattern = regexp.MustCompile(`^\d{8}T\d{6}Z-[0-9a-f]{4}$`)
	clusterIDPattern  = regexp.MustCompile(`^[0-9a-f]{40}$`)
)

// ErrManifest is wrapped by errors that report an invalid manifest.
var ErrManifest = errors.New("the manifest is damaged")

// ErrNewer is wrapped by errors about data that only a newer release can read.
var ErrNewer = errors.New("a newer release is needed")

// encode validates the manifest and returns it as the JSON of a manifestEnvelope.
func (m *Manifest) encode() ([]byte, error) {
	if err := m.validate(); err != nil {
		return nil, err
	}
	text, err := json.MarshalIndent(m, "", " ")
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256(text)
	architecture := ""
	if m.Architecture != "" && m.Metadata.FinalizedOn == "" {
		architecture = fmt.Sprintf("\"architecture\": %q, \"architecture_crc32\": %d,\n", m.Architecture, crc32.ChecksumIEEE([]byte(m.Architecture)))
	}
	text = fmt.Appendf(nil, "{\"sha256\": \"%x\",\n%s\"manifest\": %s}", sum, architecture, text)
	if len(text) > MaxObject {
		return nil, fmt.Errorf("the manifest has %d bytes, but an object is limited to %d", len(text), MaxObject)
	}
	return text, nil
}

// manifestEnvelope is the stored form of a manifest: its JSON text and the checksum of that text.
type manifestEnvelope struct {
	SHA256   string          `json:"sha256"`
	Manifest json.RawMessage `json:"manifest"`

	Architecture    string `json:"architecture,omitempty"`
	ArchitectureCRC uint32 `json:"architecture_crc32,omitempty"`
}

// decodeManifest parses and validates a stored manifest. The error wraps ErrNewer if a newer release is needed, and
// ErrManifest otherwise.
func decodeManifest(b []byte) (*Manifest, error) {
	var envelope manifestEnvelope
	if err := json.Unmarshal(b, &envelope); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrManifest, err)
	}
	if sum := sha256.Sum256(envelope.Manifest); hex.EncodeToString(sum[:]) != envelope.SHA256 {
		return nil, fmt.Errorf("%w: its SHA-256 does not match", ErrManifest)
	}
	if crc32.ChecksumIEEE([]byte(envelope.Architecture)) != envelope.ArchitectureCRC {
		return nil, fmt.Errorf("%w: the checksum of its architecture does not match", ErrManifest)
	}
	var versions struct {
		Format  int    `json:"format"`
		Release string `json:"release"`
		Level   int    `json:"feature_level"`
		Shards  []struct {
			State int `json:"state"`
		} `json:"shards"`
	}
	if err := json.Unmarshal(envelope.Manifest, &versions); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrManifest, err)
	}
	newer := versions.Format > Format || versions.Level > engine.FeatureLevel
	for _, s := range versions.Shards {
		newer = newer || s.State > keyspace.StateVersion
	}
	if newer {
		return nil, fmt.Errorf("%w: it was written by release %.40q; restore it with that one", ErrNewer, versions.Release)
	}
	m := &Manifest{Architecture: envelope.Architecture}
	d := json.NewDecoder(bytes.NewReader(envelope.Manifest))
	d.DisallowUnknownFields()
	if err := d.Decode(m); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrManifest, err)
	}
	if err := m.validate(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrManifest, err)
	}
	return m, nil
}

// validate checks the fields that other code relies on, especially those from which object names are built. Its errors
// do not wrap ErrManifest; decodeManifest adds that.
func (m *Manifest) validate() error {
	if m.Format < 1 || !backupNamePattern.MatchString(m.Name) {
		return fmt.Errorf("format %d, name %.50q", m.Format, m.Name)
	}
	if len(m.Lock) > 0 && (len(m.Lock) > maxEncryptionOverhead || !bytes.HasPrefix(m.Lock, []byte(ageMagic))) {
		return errors.New("the lock is not an age-encrypted message")
	}
	if err := m.Metadata.Validate(); err != nil {
		return err
	}
	if len(m.Shards) != len(m.Metadata.Shards) {
		return fmt.Errorf("%d shards of %d", len(m.Shards), len(m.Metadata.Shards))
	}
	for i, s := range m.Shards {
		if i > 0 && s.ID <= m.Shards[i-1].ID || m.Metadata.Shard(s.ID) == nil {
			return fmt.Errorf("shard %d is not in the cluster metadata, or is out of order", s.ID)
		}
		if s.Index == 0 || len(s.Parts) == 0 || !isHex(s.Digest, 16) {
			return fmt.Errorf("shard %d: index %d, %d parts, digest %.50q", s.ID, s.Index, len(s.Parts), s.Digest)
		}
		if slices.ContainsFunc(s.Parts, func(p Part) bool { return p.Size < 1 || p.Size > MaxObject || !isHex(p.SHA256, 32) }) {
			return fmt.Errorf("shard %d: a part has an invalid size or checksum", s.ID)
		}
		if _, err := m.logOf(&m.Shards[i]); err != nil {
			return fmt.Errorf("shard %d: %w", s.ID, err)
		}
	}
	return nil
}

// objects yields the full object name and the size of each of the backup's parts and log chunks.
func (m *Manifest) objects() iter.Seq2[string, int64] {
	return func(yield func(string, int64) bool) {
		for _, s := range m.Shards {
			for i, p := range s.Parts {
				if !yield(partName(m.dir(), s.ID, i), p.Size) {
					return
				}
			}
			for _, p := range s.Log {
				if !yield(path.Join(shardDir(m.dir(), s.ID), p.Name), p.Size) {
					return
				}
			}
		}
	}
}

// logOf returns the log chunks that the backup holds for a shard. It fails unless they lead without a gap from the
// snapshot to the restore point.
func (m *Manifest) logOf(s *Shard) (list []LogChunk, err error) {
	at := Position{Index: s.Index, Term: s.Term}
	if (m.Marked == 0) != (s.RestorePoint == Position{}) || s.RestorePoint == (Position{}) && len(s.Log) > 0 {
		return nil, errors.New("the manifest has a log without a restore point, or a restore point without a log")
	}
	piece := 0 // the last piece seen of an incomplete entry, or 0
	for _, p := range s.Log {
		l, ok := parseChunkName(m.Cluster(), s.ID, p.Name)
		follows := l.First == at.Index+1 && l.Before == at.Term
		if !ok || !follows || l.Piece != 0 && l.Piece != piece+1 || l.Piece == 0 && piece != 0 || p.Size < 1 || p.Size > MaxObject {
			return nil, fmt.Errorf("%.200q does not follow entry %d of term %d", p.Name, at.Index, at.Term)
		}
		if piece = l.Piece; piece == l.Pieces {
			piece, at = 0, Position{Index: l.Last, Term: l.Term}
		}
		l.Backup, l.Size = m.Name, p.Size
		list = append(list, l)
	}
	if m.Marked != 0 && (at != s.RestorePoint || piece != 0) {
		return nil, fmt.Errorf("the log ends at entry %d of term %d, not at the restore point", at.Index, at.Term)
	}
	return list, nil
}

// isHex reports whether s is the hexadecimal encoding of exactly the given number of bytes.
func isHex(s string, bytes int) bool {
	b, err := hex.DecodeString(s)
	return err == nil && len(b) == bytes
}
