package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"math/bits"
	"path"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/klauspost/compress/zstd"
)

// Entry is an entry of a shard's log.
type Entry struct {
	Index uint64
	Term  uint64
	// Data is the payload of a command entry. It is nil for other entries, which only occupy their index.
	Data []byte
}

// LogChunk describes a log chunk: an object that holds consecutive entries of a shard's log, or one piece of an entry
// that is larger than LogChunkSize. The object's name encodes every field except Size, so a listing suffices to
// determine which states can be restored.
//
// An index and a term identify an entry and everything before it, so two replicas that store a chunk under the same
// name store the same entries. An existing chunk is therefore never compared or replaced. All entries of a chunk have
// the same term, which lets names alone show which chunks belong to one history (history.go).
type LogChunk struct {
	Cluster string
	Backup  string // the backup that contains the chunk; empty for the archived log
	Shard   uint32
	First   uint64 // index of its first entry
	Last    uint64
	Before  uint64 // the term of the entry before the first one
	Term    uint64 // of all of its entries
	Clock   int64  // the shard's clock after the last entry, Unix milliseconds
	Piece   int    // number of this piece, from 1; 0 for whole entries
	Pieces  int    // total number of pieces; 0 for whole entries
	Size    int64  // of the stored object, if known

	postdated bool // see isPostdated
	isCold    bool // see Object.isCold
}

const (
	chunkMagic      = "LARDLOG"
	chunkVersion    = 1
	chunkHeaderSize = len(chunkMagic) + 1 + 4
	clockLayout     = "20060102T150405.000Z"
	logDir          = "log"

	// LogChunkSize limits the total data of a chunk's entries in bytes. A larger entry is split into pieces.
	LogChunkSize     = 32 << 20
	maxChunkBodySize = LogChunkSize + 1<<20 // uncompressed, including the entry headers
	maxChunkEntries  = (maxChunkBodySize - LogChunkSize) / (binary.MaxVarintLen64 + binary.MaxVarintLen32)
	maxPieces        = 1 << 10

	maxWindowSize = 4 << 20 // limit on the zstd window, in bytes
)

var chunkNamePattern = regexp.MustCompile(`^(\d{20})-(\d{20})-(\d{1,20})-(\d{1,20})-(\d{8}T\d{6}\.\d{3}Z)(?:-(\d{1,4})of(\d{1,4}))?\.log$`)

// archiveDir returns the directory of a shard's archived log.
func archiveDir(clusterID string, shard uint32) string {
	return path.Join(clusterID, logDir, "shard-"+strconv.FormatUint(uint64(shard), 10))
}

// Name returns the chunk's full object name.
func (s *LogChunk) Name() string {
	dir := archiveDir(s.Cluster, s.Shard)
	if s.Backup != "" {
		dir = shardDir(backupDir(s.Cluster, s.Backup), s.Shard)
	}
	return path.Join(dir, s.baseName())
}

// baseName returns the last element of Name.
func (s *LogChunk) baseName() string {
	name := fmt.Sprintf("%020d-%020d-%d-%d-%s", s.First, s.Last, s.Before, s.Term, time.UnixMilli(s.Clock).UTC().Format(clockLayout))
	if s.Pieces > 0 {
		name += fmt.Sprintf("-%dof%d", s.Piece, s.Pieces)
	}
	return name + ".log"
}

// parseChunkName parses the output of baseName. ok is false if name does not describe a valid chunk.
func parseChunkName(clusterID string, shard uint32, name string) (s LogChunk, ok bool) {
	m := chunkNamePattern.FindStringSubmatch(name)
	if m == nil {
		return s, false
	}
	var numbers [4]uint64
	for i := range numbers {
		n, err := strconv.ParseUint(m[1+i], 10, 64)
		if err != nil {
			return s, false
		}
		numbers[i] = n
	}
	clock, err := time.Parse(clockLayout, m[5])
	if err != nil {
		return s, false
	}
	s = LogChunk{Cluster: clusterID, Shard: shard, First: numbers[0], Last: numbers[1], Before: numbers[2], Term: numbers[3], Clock: clock.UnixMilli()}
	if m[6] != "" {
		s.Piece, _ = strconv.Atoi(m[6]) // at most four digits
		s.Pieces, _ = strconv.Atoi(m[7])
	}
	return s, s.validate() == nil
}

// validate returns an error unless the indexes, terms, clock and piece numbers describe a possible chunk.
func (s *LogChunk) validate() error {
	whole := s.Pieces == 0 && s.Piece == 0
	piece := s.Pieces > 1 && s.Pieces <= maxPieces && s.Piece >= 1 && s.Piece <= s.Pieces && s.First == s.Last
	if s.First == 0 || s.Last < s.First || s.Term < s.Before || s.Clock < 0 || !whole && !piece {
		return fmt.Errorf("invalid log chunk: %+v", *s)
	}
	return nil
}

// encode returns the unencrypted object for the chunk's entries, calling throttle periodically. For a piece, entries is
// one entry with that piece's data. It fails unless the entries match the chunk and fit into it. The layout is:
//
//	magic     7 bytes   "LARDLOG"
//	version   1 byte    1
//	size      4 bytes   uncompressed size of the body, little-endian
//	body      one zstd frame; per entry: uvarint term, uvarint data length plus 1 (0 if not a command), data
//	checksum  32 bytes  SHA-256 of all preceding bytes
func (s *LogChunk) encode(entries []Entry, throttle func()) ([]byte, error) {
	if err := s.validate(); err != nil {
		return nil, err
	}
	var head []byte
	raw := 0
	for i, e := range entries {
		if e.Index != s.First+uint64(i) || e.Term != s.Term {
			return nil, fmt.Errorf("got entry %d of term %d, want entry %d of term %d", e.Index, e.Term, s.First+uint64(i), s.Term)
		}
		head = e.appendHeader(head[:0])
		raw += len(head) + len(e.Data)
	}
	if n := uint64(len(entries)); n != s.Last-s.First+1 || raw > maxChunkBodySize {
		return nil, fmt.Errorf("%d entries of %d bytes do not form a log chunk from %d to %d", n, raw, s.First, s.Last)
	}
	object := objectBuffer(binary.LittleEndian.AppendUint32(append([]byte(chunkMagic), chunkVersion), uint32(raw)))
	packer, err := zstd.NewWriter(&object, zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false), zstd.WithEncoderLevel(zstd.SpeedFastest),
		zstd.WithWindowSize(min(max(1<<bits.Len(uint(raw)), stepSize), maxWindowSize))) // the encoder allocates twice the window
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		head = e.appendHeader(head[:0])
		if err := errors.Join(writeInSteps(packer, head, throttle), writeInSteps(packer, e.Data, throttle)); err != nil {
			return nil, errors.Join(err, packer.Close())
		}
	}
	if err := packer.Close(); err != nil {
		return nil, err
	}
	sum := sha256.New()
	if err := writeInSteps(sum, object, throttle); err != nil {
		return nil, err
	}
	_, err = object.Write(sum.Sum(nil))
	return object, err
}

// appendHeader appends the entry's term and length, as described at encode.
func (e *Entry) appendHeader(b []byte) []byte {
	b = binary.AppendUvarint(b, e.Term)
	if e.Data == nil {
		return binary.AppendUvarint(b, 0)
	}
	return binary.AppendUvarint(b, uint64(len(e.Data))+1)
}

// damaged returns an error that wraps ErrDamaged and names the chunk.
func (s *LogChunk) damaged(problem string) error {
	return fmt.Errorf("%w: %s %s", ErrDamaged, s.Name(), problem)
}

// verify checks the header and the checksum of the output of encode. The error wraps ErrNewer for an unknown version,
// and otherwise ErrDamaged.
func (s *LogChunk) verify(object []byte) error {
	if len(object) < chunkHeaderSize+sha256.Size || string(object[:len(chunkMagic)]) != chunkMagic {
		return s.damaged("is not a log chunk, or is truncated")
	}
	if v := object[len(chunkMagic)]; v > chunkVersion {
		return fmt.Errorf("%s: %w: it has version %d, but this release supports version %d", s.Name(), ErrNewer, v, chunkVersion)
	}
	body, sum := object[:len(object)-sha256.Size], object[len(object)-sha256.Size:]
	if now := sha256InSteps(body); !bytes.Equal(now[:], sum) {
		return s.damaged("is corrupt: its SHA-256 does not match")
	}
	return nil
}

// decode decompresses and parses a verified object, and checks the entries against the chunk's name. The error wraps
// ErrDamaged for invalid content.
func (s *LogChunk) decode(object []byte) ([]Entry, error) {
	body := object[:len(object)-sha256.Size]
	size := binary.LittleEndian.Uint32(body[len(chunkMagic)+1:])
	if size > maxChunkBodySize {
		return nil, s.damaged("declares a size above the limit")
	}
	unpacker, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxChunkBodySize))
	if err != nil {
		return nil, err
	}
	defer unpacker.Close()
	raw, err := unpacker.DecodeAll(body[chunkHeaderSize:], make([]byte, 0, size))
	if err != nil || len(raw) != int(size) {
		return nil, s.damaged("cannot be decompressed")
	}
	var entries []Entry
	for at := s.First; len(raw) > 0; at++ {
		e := Entry{Index: at}
		var n uint64
		if e.Term, raw, err = readUvarint(raw); err == nil {
			n, raw, err = readUvarint(raw)
		}
		if err != nil || n > uint64(len(raw))+1 || at > s.Last || e.Term != s.Term {
			return nil, s.damaged("has entries that do not match its name")
		}
		if n > 0 {
			e.Data, raw = raw[:n-1:n-1], raw[n-1:]
		}
		entries = append(entries, e)
	}
	if uint64(len(entries)) != s.Last-s.First+1 {
		return nil, s.damaged("has entries that do not match its name")
	}
	return entries, nil
}

// readUvarint decodes a uvarint below math.MaxUint64 and returns it with the remaining bytes.
func readUvarint(b []byte) (uint64, []byte, error) {
	n, size := binary.Uvarint(b)
	if size <= 0 || n == math.MaxUint64 {
		return 0, nil, ErrDamaged
	}
	return n, b[size:], nil
}

// PutLog stores consecutive entries of a shard's log in as many chunks as needed, and returns the chunks. template
// supplies Cluster, Backup, Shard, Before and Clock. A chunk that already exists is left unchanged. After an error,
// earlier chunks remain stored, and the last one returned may not be.
func (p *Location) PutLog(ctx context.Context, template LogChunk, entries []Entry) (stored []LogChunk, err error) {
	if err := p.putCorrections(ctx, template, entries); err != nil {
		return nil, err
	}
	for len(entries) > 0 {
		n, size := 0, 0
		for n < min(len(entries), maxChunkEntries) && (n == 0 || size+len(entries[n].Data) <= LogChunkSize && entries[n].Term == entries[0].Term) {
			size += len(entries[n].Data)
			n++
		}
		s := template
		s.First, s.Last, s.Term = entries[0].Index, entries[n-1].Index, entries[n-1].Term
		if size <= LogChunkSize {
			err = p.putChunk(ctx, &s, entries[:n])
			stored = append(stored, s)
		} else {
			s.Pieces = (size + LogChunkSize - 1) / LogChunkSize
			for piece := range slices.Chunk(entries[0].Data, LogChunkSize) {
				s.Piece++
				if err = p.putChunk(ctx, &s, []Entry{{entries[0].Index, entries[0].Term, piece}}); err != nil {
					break
				}
				stored = append(stored, s)
			}
		}
		if err != nil {
			return stored, err
		}
		template.Before, entries = s.Term, entries[n:]
	}
	return stored, nil
}

// putChunk encodes, encrypts and stores one chunk, and sets s.Size. An existing object counts as success.
func (p *Location) putChunk(ctx context.Context, s *LogChunk, entries []Entry) error {
	object, err := s.encode(entries, p.throttleFunc())
	if err == nil {
		object, err = p.keys.encrypt(object)
	}
	if err != nil {
		return err
	}
	s.Size = int64(len(object))
	err = p.bucket.withRetries(ctx, func() error { return p.bucket.Put(ctx, s.Name(), object, true) })
	if errors.Is(err, ErrExists) {
		return nil
	}
	return err
}

// Log lists all chunks of a shard's archived log, ordered by their first index.
func (p *Location) Log(ctx context.Context, clusterID string, shard uint32) ([]LogChunk, error) {
	return p.LogFrom(ctx, clusterID, shard, 0)
}

// LogFrom is like Log, but lists only the chunks that begin at index first or later.
func (p *Location) LogFrom(ctx context.Context, clusterID string, shard uint32, first uint64) ([]LogChunk, error) {
	list, err := p.logRange(ctx, clusterID, shard, first, nil)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(list, func(a, b LogChunk) int {
		return cmp.Or(cmp.Compare(a.First, b.First), cmp.Compare(a.Last, b.Last), cmp.Compare(a.Term, b.Term), a.Piece-b.Piece)
	})
	return list, nil
}

// ReadLog fetches, decrypts and decodes a chunk. For a piece, it returns one entry with that piece's data. The error
// wraps ErrDamaged if the chunk is missing or corrupt, and ErrLocked if no key decrypts it.
func (p *Location) ReadLog(ctx context.Context, s *LogChunk) (entries []Entry, err error) {
	object, err := p.fetchChunk(ctx, s)
	if err != nil {
		return nil, err
	}
	return s.decode(object)
}

// fetchChunk returns a chunk's object decrypted and verified, but still compressed. Its errors are those of ReadLog.
func (p *Location) fetchChunk(ctx context.Context, s *LogChunk) (object []byte, err error) {
	_, err = p.bucket.get(ctx, s.Name(), func(stored []byte) error {
		object = stored
		if bytes.HasPrefix(stored, []byte(ageMagic)) {
			content, err := p.keys.decrypt(s.Name(), stored)
			if err != nil {
				return err
			}
			plain := make(objectBuffer, 0, len(stored))
			if _, err := io.Copy(&plain, content); err != nil {
				return err
			}
			object = plain
		}
		return s.verify(object)
	})
	if errors.Is(err, ErrNotFound) {
		err = s.damaged("is missing")
	}
	return object, err
}
