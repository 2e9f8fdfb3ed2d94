package peer

import (
	"crypto/sha256"
	"encoding/binary"
)

// Compression specifies which connections an endpoint is willing to compress. A connection is compressed if both ends are.
type Compression uint8

// The values of Compression.
const (
	// CompressAuto compresses connections between different zones, unless Options.TLS is set. That marks a network as hostile,
	// and the lengths of compressed messages reveal something about their contents.
	CompressAuto Compression = iota
	CompressAlways
	CompressNever
)

// compressionOffer is the part of a statement from which both ends derive the same decision.
type compressionOffer struct {
	mode Compression
	zone uint64 // a hash of the name, or 0 for none
}

func (o *Options) compressionOffer() compressionOffer {
	offer := compressionOffer{mode: o.Compression}
	if offer.mode == CompressAuto && o.TLS != nil {
		offer.mode = CompressNever
	}
	if o.Zone != "" {
		sum := sha256.Sum256([]byte(o.Zone))
		offer.zone = binary.BigEndian.Uint64(sum[:]) | 1
	}
	return offer
}

// allows reports whether this end agrees to compress a connection to the other.
func (o compressionOffer) allows(other compressionOffer) bool {
	crossesZones := o.zone != 0 && other.zone != 0 && o.zone != other.zone
	return o.mode == CompressAlways || o.mode == CompressAuto && crossesZones
}

// isCompressible reports whether the connections of a service may be compressed. Snapshots are compressed already, and
// Forward has too many connections. The list is part of the protocol.
func (s Service) isCompressible() bool {
	return s.Kind == Raft || s.Kind == Streams || s.Kind == Link || s.Kind == Search || s.Kind == Control
}

// A compressed connection carries frames in both directions. Integers are uvarints.
//
//	header   the length of the data times 4, plus the kind
//	length   of the payload, unless the frame is plain
//	payload  the data, or the next blocks of a Zstandard stream
//
// Plain frames are not part of the stream.
const (
	framePlain     = 0
	frameContinues = 1 // the current stream
	frameBegins    = 2 // a new stream
	frameEnds      = 3 // plain; the current stream will not continue, so its decoder can be reused

	frameKindBits = 2
)

const (
	maxFrameData    = 64 << 10
	maxFramePayload = maxFrameData + 1<<10
	// windowSize is how far back a stream may refer. It determines the memory of both ends.
	windowSize = 128 << 10
)
