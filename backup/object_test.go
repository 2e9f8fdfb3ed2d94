package backup

import (
	"bytes"
	"crypto/sha256"
	"math/rand/v2"
	"testing"
)

// recordingWriter records the data written to it and the size of the largest write.
type recordingWriter struct {
	bytes.Buffer
	largest int
}

func (s *recordingWriter) Write(b []byte) (int, error) {
	s.largest = max(s.largest, len(b))
	return s.Buffer.Write(b)
}

// TestObjectBufferKeepsDataWithinLimit checks that writes of any size survive the buffer's growth, and that its capacity stays within
// MaxObject. It also checks hashing and reading in steps.
func TestObjectBufferKeepsDataWithinLimit(t *testing.T) {
	all := make([]byte, 5<<20)
	rng := rand.New(rand.NewPCG(1, 2))
	for i := range all {
		all[i] = byte(rng.Uint32())
	}
	var o objectBuffer
	for rest := all; len(rest) > 0; {
		n := min(len(rest), rng.IntN(3*stepSize))
		if written, err := o.Write(rest[:n]); written != n || err != nil {
			t.Fatal(written, err)
		}
		rest = rest[n:]
	}
	if !bytes.Equal(o, all) {
		t.Error("the buffer differs from the data written")
	}
	if sum := sha256InSteps(all); sum != sha256.Sum256(all) {
		t.Errorf("the sum is %x", sum)
	}
	o = make(objectBuffer, MaxObject-10, MaxObject-5)
	if _, err := o.Write(all[:10]); err != nil || cap(o) != MaxObject {
		t.Errorf("a full buffer has capacity %d, %v", cap(o), err)
	}
	read, err := readObject(bytes.NewReader(all), int64(len(all)-1))
	if err != nil || !bytes.Equal(read, all[:len(all)-1]) {
		t.Errorf("%d bytes were read, %v", len(read), err)
	}
}

// TestWriteInStepsPausesBetweenSteps checks that a large write is split into bounded steps with a pause after each.
func TestWriteInStepsPausesBetweenSteps(t *testing.T) {
	var to recordingWriter
	pauses := 0
	all := bytes.Repeat([]byte("abc"), stepSize)
	if err := writeInSteps(&to, all, func() { pauses++ }); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(to.Bytes(), all) || to.largest > stepSize || pauses < 3 {
		t.Errorf("wrote %d bytes with %d pauses, at most %d at a time", to.Len(), pauses, to.largest)
	}
}
