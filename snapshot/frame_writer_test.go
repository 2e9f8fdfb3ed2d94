package snapshot

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
)

// changingCPUs reports spare CPUs in most calls, but not all.
type changingCPUs int

func (c *changingCPUs) HasSpareCPUs() bool {
	*c++
	return *c%11 != 0
}

func (*changingCPUs) Step() {}

func newConcurrentWriter(to io.Writer, h Header) (*Writer, error) {
	w, err := NewWriter(to, h)
	if err == nil {
		w.frames.cpus = new(changingCPUs)
	}
	return w, err
}

// frameSized returns n records that nearly fill a frame each. The first randomBytes of their values do not compress.
func frameSized(n, randomBytes int) (records []record) {
	value := random(randomBytes) + strings.Repeat("x", 60_000-randomBytes)
	for i := range n {
		records = append(records, record{fmt.Sprint(i), value})
	}
	return records
}

func TestCompressionPausesWhileItSavesLittle(t *testing.T) {
	poor, good := frameSized(50, 54_000), frameSized(50, 0)
	for _, c := range []struct {
		name             string
		begin            func(io.Writer, Header) (*Writer, error)
		records          []record
		minSize, maxSize int
	}{
		{"a replica's stream", NewWriter, poor, 2_900_000, 3_010_000},
		{"a backup", NewCompactWriter, poor, 2_700_000, 2_820_000},
		{"compressible data follows", NewWriter, slices.Concat(poor, good), 2_900_000, 3_700_000},
		{"the same, concurrently", newConcurrentWriter, slices.Concat(poor, good), 2_800_000, 3_900_000},
		{"single poor frames", NewWriter, slices.Repeat([]record{poor[0], good[0]}, 10), 540_000, 570_000},
	} {
		stream := writtenBy(t, c.begin, testHeader, c.records)
		if _, got, err := all(bytes.NewReader(stream)); err != nil || !slices.Equal(got, c.records) {
			t.Errorf("%s: got %d records and error %v, want the %d written", c.name, len(got), err, len(c.records))
		}
		if len(stream) < c.minSize || len(stream) > c.maxSize {
			t.Errorf("%s: got %d bytes, want %d to %d", c.name, len(stream), c.minSize, c.maxSize)
		}
	}
}

func TestDamageFrameFollowsPendingFrames(t *testing.T) {
	var stream bytes.Buffer
	w, err := newConcurrentWriter(&stream, testHeader)
	records := frameSized(8, 100)
	for _, r := range records {
		err = errors.Join(err, w.Add([]byte(r.key), []byte(r.value)))
	}
	if err := errors.Join(err, w.flush(), w.frames.write(kindDamage, []byte("a bad block"))); err != nil {
		t.Fatal(err)
	}
	if _, got, err := all(&stream); !errors.Is(err, ErrSourceDamaged) || !slices.Equal(got, records) {
		t.Errorf("got %d records and error %v, want %d and ErrSourceDamaged", len(got), err, len(records))
	}
}
