package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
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
	// Data is the command's; nil: it was no command, and only keeps its place.
	Data []byte
}

// Stretch is a part of a shard's log that is kept in one object: some whole entries, or a piece of one that is larger than an
// object. The object's name says all of it, so a list of names is enough to tell what can be restored.
//
// Of two replicas that store the same stretch, both store the same entries: an index and a term name one entry, and all that
// comes before it. So a stretch that is there already is never compared, nor replaced. All entries of a stretch have the same
// term, so that names alone tell which stretches belong to one history (plan.go).
type Stretch struct {
	Cluster string
	Backup  string // that it is a part of; empty: of none
	Shard   uint32
	First   uint64 // index of its first entry
	Last    uint64
	Before  uint64 // the term of the entry before the first one
	Term    uint64 // of all of its entries
	Clock   int64  // the shard's clock after the last one, Unix milliseconds
	Piece   int    // from 1 on, of an entry that has several
	Pieces  int    // 0: whole entries
	Size    int64  // of the object, where it was listed
}

const (
	stretchMagic   = "LARDLOG"
	stretchVersion = 1
	stretchHead    = len(stretchMagic) + 1 + 4
	clockLayout    = "20060102T150405.000Z"
	logFolder      = "log"

	// StretchSize bounds what the entries of a stretch have together, bytes. Larger entries are cut into pieces.
	StretchSize = 32 << 20
	maxStretch  = StretchSize + 1<<20 // with indexes and terms
	maxPieces   = 1 << 10

	mostWindow = 4 << 20 // bytes back that packing looks for what repeats
)

var isStretch = regexp.MustCompile(`^(\d{20})-(\d{20})-(\d{1,20})-(\d{1,20})-(\d{8}T\d{6}\.\d{3}Z)(?:-(\d{1,4})of(\d{1,4}))?\.log$`)

func logFolderOf(clusterID string, shard uint32) string {
	return path.Join(clusterID, logFolder, "shard-"+strconv.FormatUint(uint64(shard), 10))
}

// Name is the object's name.
func (s *Stretch) Name() string {
	folder := logFolderOf(s.Cluster, s.Shard)
	if s.Backup != "" {
		folder = shardFolder(folderOf(s.Cluster, s.Backup), s.Shard)
	}
	return path.Join(folder, s.base())
}

// base is the last part of the name.
func (s *Stretch) base() string {
	name := fmt.Sprintf("%020d-%020d-%d-%d-%s", s.First, s.Last, s.Before, s.Term, time.UnixMilli(s.Clock).UTC().Format(clockLayout))
	if s.Pieces > 0 {
		name += fmt.Sprintf("-%dof%d", s.Piece, s.Pieces)
	}
	return name + ".log"
}

// parseStretch reads the last part of an object's name; false: it names no stretch.
func parseStretch(clusterID string, shard uint32, name string) (s Stretch, ok bool) {
	m := isStretch.FindStringSubmatch(name)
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
	s = Stretch{Cluster: clusterID, Shard: shard, First: numbers[0], Last: numbers[1], Before: numbers[2], Term: numbers[3], Clock: clock.UnixMilli()}
	if m[6] != "" {
		s.Piece, _ = strconv.Atoi(m[6]) // at most four digits
		s.Pieces, _ = strconv.Atoi(m[7])
	}
	return s, s.validate() == nil
}

func (s *Stretch) validate() error {
	whole := s.Pieces == 0 && s.Piece == 0
	piece := s.Pieces > 1 && s.Pieces <= maxPieces && s.Piece >= 1 && s.Piece <= s.Pieces && s.First == s.Last
	if s.First == 0 || s.Last < s.First || s.Term < s.Before || s.Clock < 0 || !whole && !piece {
		return fmt.Errorf("there is no such stretch of a log: %+v", *s)
	}
	return nil
}

// encode makes the object of whole entries, or of a piece of the only one.
//
//	magic    7 bytes   "LARDLOG"
//	version  1 byte    1
//	raw      4 bytes   length of what follows once it is unpacked, little-endian
//	zstd frame: for each entry its term, then 0 if it is no command, or else the length of its data and 1, as uvarints; data
//	SHA-256 of all that
func (s *Stretch) encode(entries []Entry, rest func()) ([]byte, error) {
	if err := s.validate(); err != nil {
		return nil, err
	}
	var head []byte
	raw := 0
	for i, e := range entries {
		if e.Index != s.First+uint64(i) || e.Term != s.Term {
			return nil, fmt.Errorf("entry %d of term %d stands where %d of term %d should", e.Index, e.Term, s.First+uint64(i), s.Term)
		}
		head = e.appendHead(head[:0])
		raw += len(head) + len(e.Data)
	}
	if n := uint64(len(entries)); n != s.Last-s.First+1 || raw > maxStretch {
		return nil, fmt.Errorf("%d entries of %d bytes are no stretch from %d to %d", n, raw, s.First, s.Last)
	}
	object := object(binary.LittleEndian.AppendUint32(append([]byte(stretchMagic), stretchVersion), uint32(raw)))
	packer, err := zstd.NewWriter(&object, zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false), zstd.WithEncoderLevel(zstd.SpeedFastest),
		zstd.WithWindowSize(min(max(1<<bits.Len(uint(raw)), step), mostWindow))) // it takes up twice as much memory
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		head = e.appendHead(head[:0])
		if err := errors.Join(writeInSteps(packer, head, rest), writeInSteps(packer, e.Data, rest)); err != nil {
			return nil, errors.Join(err, packer.Close())
		}
	}
	if err := packer.Close(); err != nil {
		return nil, err
	}
	sum := sha256.New()
	if err := writeInSteps(sum, object, rest); err != nil {
		return nil, err
	}
	_, err = object.Write(sum.Sum(nil))
	return object, err
}

// appendHead appends what stands before an entry's data.
func (e *Entry) appendHead(b []byte) []byte {
	b = binary.AppendUvarint(b, e.Term)
	if e.Data == nil {
		return binary.AppendUvarint(b, 0)
	}
	return binary.AppendUvarint(b, uint64(len(e.Data))+1)
}

// decode reads what encode made.
func (s *Stretch) decode(object []byte) ([]Entry, error) {
	damaged := func(what string) error { return fmt.Errorf("%w: %s %s", ErrDamaged, s.Name(), what) }
	if len(object) < stretchHead+sha256.Size || string(object[:len(stretchMagic)]) != stretchMagic {
		return nil, damaged("is no part of a log, or was cut off")
	}
	if v := object[len(stretchMagic)]; v > stretchVersion {
		return nil, fmt.Errorf("%s: %w: it has version %d, this build knows %d", s.Name(), ErrNewer, v, stretchVersion)
	}
	body, sum := object[:len(object)-sha256.Size], object[len(object)-sha256.Size:]
	if now := sumOf(body); !bytes.Equal(now[:], sum) {
		return nil, damaged("is not what was stored: its SHA-256 is another")
	}
	size := binary.LittleEndian.Uint32(body[len(stretchMagic)+1:])
	if size > maxStretch {
		return nil, damaged("claims to be too large")
	}
	unpacker, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxStretch))
	if err != nil {
		return nil, err
	}
	defer unpacker.Close()
	raw, err := unpacker.DecodeAll(body[stretchHead:], make([]byte, 0, size))
	if err != nil || len(raw) != int(size) {
		return nil, damaged("cannot be unpacked")
	}
	var entries []Entry
	for at := s.First; len(raw) > 0; at++ {
		e := Entry{Index: at}
		var n uint64
		if e.Term, raw, err = number(raw); err == nil {
			n, raw, err = number(raw)
		}
		if err != nil || n > uint64(len(raw))+1 || at > s.Last || e.Term != s.Term {
			return nil, damaged("has other entries than its name says")
		}
		if n > 0 {
			e.Data, raw = raw[:n-1:n-1], raw[n-1:]
		}
		entries = append(entries, e)
	}
	if uint64(len(entries)) != s.Last-s.First+1 {
		return nil, damaged("has other entries than its name says")
	}
	return entries, nil
}

func number(b []byte) (uint64, []byte, error) {
	n, size := binary.Uvarint(b)
	if size <= 0 || n == math.MaxUint64 {
		return 0, nil, ErrDamaged
	}
	return n, b[size:], nil
}

// PutLog stores entries of a shard's log that follow each other, in as many stretches as it takes. about has what the entries lack:
// the shard, the term before, and the clock. Entries that an earlier call has stored are not stored again.
func (p *Place) PutLog(ctx context.Context, about Stretch, entries []Entry) (stored []Stretch, err error) {
	for len(entries) > 0 {
		n, size := 0, 0
		for n < len(entries) && (n == 0 || size+len(entries[n].Data) <= StretchSize && entries[n].Term == entries[0].Term) {
			size += len(entries[n].Data)
			n++
		}
		s := about
		s.First, s.Last, s.Term = entries[0].Index, entries[n-1].Index, entries[n-1].Term
		if size <= StretchSize {
			err = p.putStretch(ctx, &s, entries[:n])
			stored = append(stored, s)
		} else {
			s.Pieces = (size + StretchSize - 1) / StretchSize
			for piece := range slices.Chunk(entries[0].Data, StretchSize) {
				s.Piece++
				if err = p.putStretch(ctx, &s, []Entry{{entries[0].Index, entries[0].Term, piece}}); err != nil {
					break
				}
				stored = append(stored, s)
			}
		}
		if err != nil {
			return stored, err
		}
		about.Before, entries = s.Term, entries[n:]
	}
	return stored, nil
}

func (p *Place) putStretch(ctx context.Context, s *Stretch, entries []Entry) error {
	object, err := s.encode(entries, p.rest())
	if err == nil {
		object, err = p.keys.sealAll(object)
	}
	if err != nil {
		return err
	}
	s.Size = int64(len(object))
	err = p.bucket.again(ctx, func() error { return p.bucket.Put(ctx, s.Name(), object, true) })
	if errors.Is(err, ErrExists) {
		return nil
	}
	return err
}

// Log lists the stretches of a shard's log that are there, those that begin first at the front.
func (p *Place) Log(ctx context.Context, clusterID string, shard uint32) ([]Stretch, error) {
	return p.LogFrom(ctx, clusterID, shard, 0)
}

// HasLog says whether something of a shard's log is there.
func (p *Place) HasLog(ctx context.Context, clusterID string, shard uint32) (there bool, err error) {
	err = p.bucket.again(ctx, func() error {
		for _, err := range p.bucket.List(ctx, logFolderOf(clusterID, shard)+"/", "") {
			there = err == nil
			return err
		}
		return nil
	})
	return there, err
}

// LogFrom is Log for the stretches that begin at an entry or later.
func (p *Place) LogFrom(ctx context.Context, clusterID string, shard uint32, first uint64) ([]Stretch, error) {
	list, err := p.logRange(ctx, clusterID, shard, first, nil)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(list, func(a, b Stretch) int {
		return cmp.Or(cmp.Compare(a.First, b.First), cmp.Compare(a.Last, b.Last), cmp.Compare(a.Term, b.Term), a.Piece-b.Piece)
	})
	return list, nil
}

// ReadLog reads the entries of a stretch. Those of a piece are a part of one entry.
func (p *Place) ReadLog(ctx context.Context, s *Stretch) (entries []Entry, err error) {
	_, err = p.bucket.get(ctx, s.Name(), func(object []byte) error {
		content, err := p.keys.open(s.Name(), object)
		if err == nil {
			object, err = readObject(content, MaxObject)
		}
		if err == nil {
			entries, err = s.decode(object)
		}
		return err
	})
	if errors.Is(err, ErrNotFound) {
		err = fmt.Errorf("%w: %s is missing", ErrDamaged, s.Name())
	}
	return entries, err
}
