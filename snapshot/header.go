package snapshot

import (
	"encoding/binary"
	"fmt"

	"github.com/larder-db/larder/internal/varint"
)

// Header identifies a snapshot's shard and log position.
type Header struct {
	Cluster string // cluster ID; empty outside a cluster
	Shard   uint32
	Seed    uint64 // seed of the hash that orders keys; also contained in State

	Index, Term        uint64 // the last entry that it contains, and its term
	Configuration      []byte // the Raft configuration at Index
	ConfigurationIndex uint64
	State              []byte // encoded keyspace state
}

// maxHeaderSize is the maximum header size in bytes. The counts of 16,384 slots for each database take a few MiB.
const maxHeaderSize = 64 << 20

func (h *Header) append(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(h.Cluster)))
	b = append(b, h.Cluster...)
	b = binary.AppendUvarint(b, uint64(h.Shard))
	b = binary.LittleEndian.AppendUint64(b, h.Seed)
	b = binary.AppendUvarint(b, h.Index)
	b = binary.AppendUvarint(b, h.Term)
	b = binary.AppendUvarint(b, h.ConfigurationIndex)
	b = binary.AppendUvarint(b, uint64(len(h.Configuration)))
	b = append(b, h.Configuration...)
	return append(b, h.State...)
}

// parseHeader decodes a header. The result aliases b.
func parseHeader(b []byte) (h Header, err error) {
	p := varint.Decoder{Rest: b}
	h.Cluster = string(p.Bytes())
	shard := p.Uvarint()
	h.Shard = uint32(shard)
	h.Seed = p.Uint64()
	h.Index, h.Term, h.ConfigurationIndex = p.Uvarint(), p.Uvarint(), p.Uvarint()
	h.Configuration = p.Bytes()
	h.State = p.Rest
	if p.Failed || shard>>32 != 0 {
		return Header{}, fmt.Errorf("%w: the header cannot be read", ErrCorrupt)
	}
	return h, nil
}

// Totals holds the counts and the digest of a snapshot's trailer.
type Totals struct {
	Records uint64
	Bytes   uint64 // of keys and values
	Digest  [16]byte
}

func (t *Totals) append(b []byte) []byte {
	b = binary.AppendUvarint(b, t.Records)
	b = binary.AppendUvarint(b, t.Bytes)
	return append(b, t.Digest[:]...)
}

func parseTotals(b []byte) (t Totals, err error) {
	p := varint.Decoder{Rest: b}
	t.Records, t.Bytes = p.Uvarint(), p.Uvarint()
	digest := p.Take(uint64(len(t.Digest)))
	if p.Failed || len(p.Rest) > 0 {
		return t, fmt.Errorf("%w: the trailer cannot be read", ErrCorrupt)
	}
	copy(t.Digest[:], digest)
	return t, nil
}
