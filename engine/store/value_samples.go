package store

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
)

// maxSamples is twice the number of samples that a value file has at least, unless it has few records.
const maxSamples = 128

// sampler picks records of a value file in proportion to their sizes. It divides the file into strata of equal length, and picks the
// record at a pseudo-random byte of each. As the file grows, neighbouring strata are joined.
type sampler struct {
	random  *rand.Rand
	samples []sample // one for each stratum
	stride  uint64   // the length of a stratum
	next    uint64   // the chosen byte of the next stratum
}

func newSampler(seed uint64) sampler {
	return sampler{random: rand.New(rand.NewPCG(seed, 0)), stride: 1}
}

// add offers the next record of the file.
func (s *sampler) add(stored []byte, offset, size uint64) {
	var copied []byte
	for s.next < offset+size {
		if copied == nil {
			copied = bytes.Clone(stored)
		}
		s.samples = append(s.samples, sample{weight: 1, offset: offset, stored: copied})
		if len(s.samples) == maxSamples {
			for i := range maxSamples / 2 {
				s.samples[i] = s.samples[2*i+s.random.IntN(2)]
			}
			s.samples, s.stride = s.samples[:maxSamples/2], 2*s.stride
		}
		s.next = uint64(len(s.samples))*s.stride + s.random.Uint64N(s.stride)
	}
}

// result returns the samples, each record once.
func (s *sampler) result() (samples []sample) {
	for _, next := range s.samples {
		if n := len(samples); n > 0 && samples[n-1].offset == next.offset {
			samples[n-1].weight++
		} else {
			samples = append(samples, next)
		}
	}
	return samples
}

// estimateGarbage looks up the samples of a value file, and updates the file's estimate.
func (s *Store) estimateGarbage(f *valueFile) error {
	if err := s.usable(); err != nil {
		return err
	}
	files := s.values.acquire()
	defer files.release()
	if files.find(f.number) == nil || f.damaged.Load() {
		return nil
	}
	samples, err := s.readSamples(f)
	if errors.Is(err, ErrCorrupt) {
		// The records may be intact. Collection verifies them, and writes a new footer.
		s.reportDamage(f, err)
		f.garbage.Store(f.dataSize)
		return nil
	}
	if err != nil {
		return err
	}
	var live, total uint64
	for _, sample := range samples {
		total += sample.weight
	}
	for part := range slices.Chunk(samples, lookupsPerYield) {
		s.yieldInCollection(0)
		weight, err := s.liveWeight(f, part)
		if err != nil {
			return err
		}
		live += weight
	}
	f.garbage.Store(max(f.dataSize*(total-live)/max(total, 1), f.superseded))
	return nil
}

// liveWeight returns the weight of those samples of a file that their keys point to. Its lookups avoid the block cache, whose misses
// would take memory from the front.
func (s *Store) liveWeight(f *valueFile, samples []sample) (weight uint64, err error) {
	lookups := make([]Lookup, len(samples))
	for i, sample := range samples {
		if !wellFormed(sample.stored) {
			return 0, f.corrupt(f.dataSize, errKey)
		}
		lookups[i] = Lookup{Position: decodePosition(sample.stored), Key: keyOf(sample.stored)}
	}
	err = s.runBatch(nil, batchRequest{lookups: lookups, buffered: true, onRaw: func(i int, raw []byte) error {
		if !isPointer(raw) {
			return nil
		}
		if p, err := decodePointer(raw); err == nil && p.file == f.number && p.offset == samples[i].offset {
			weight += samples[i].weight
		}
		return nil
	}})
	return weight, err
}

func (s *Store) readSamples(f *valueFile) ([]sample, error) {
	footer := make([]byte, f.footerSize)
	if err := s.readAt(f, footer, f.dataSize); err != nil {
		return nil, err
	}
	samples, err := decodeFooter(footer, f.number)
	if err != nil {
		return nil, f.corrupt(f.dataSize, err)
	}
	return samples, nil
}

// pointsTo reports whether the record at an offset of f is the value of the stored key, and returns the key's pointer if so.
func (r reader) pointsTo(stored []byte, f *valueFile, offset uint64) (p pointer, live bool, err error) {
	if found, err := r.seek(stored); !found {
		return p, false, err
	}
	raw, err := r.rawValue()
	if err != nil || !isPointer(raw) {
		return p, false, err
	}
	at, err := r.files.locate(raw)
	return at.pointer, err == nil && at.valueFile == f && at.offset == offset, err
}
