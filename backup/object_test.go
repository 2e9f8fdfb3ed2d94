package backup

import (
	"bytes"
	"crypto/sha256"
	"math/rand/v2"
	"testing"
)

// steps keeps what is written to it, and the size of the largest piece.
type steps struct {
	bytes.Buffer
	largest int
}

func (s *steps) Write(b []byte) (int, error) {
	s.largest = max(s.largest, len(b))
	return s.Buffer.Write(b)
}

// TestObjectsAreWritten in pieces of any size: nothing is lost while they move, and none takes up more than an object may have.
func TestObjectsAreWritten(t *testing.T) {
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
		t.Error("the object is not what was written")
	}
	if sum := sha256InSteps(all); sum != sha256.Sum256(all) {
		t.Errorf("the sum is %x", sum)
	}
	o = make(objectBuffer, MaxObject-10, MaxObject-5)
	if _, err := o.Write(all[:10]); err != nil || cap(o) != MaxObject {
		t.Errorf("a full object takes up %d bytes, %v", cap(o), err)
	}
	read, err := readObject(bytes.NewReader(all), int64(len(all)-1))
	if err != nil || !bytes.Equal(read, all[:len(all)-1]) {
		t.Errorf("%d bytes were read, %v", len(read), err)
	}
}

// TestWritesAreInterrupted by rests after each step.
func TestWritesAreInterrupted(t *testing.T) {
	var to steps
	rests := 0
	all := bytes.Repeat([]byte("abc"), stepSize)
	if err := writeInSteps(&to, all, func() { rests++ }); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(to.Bytes(), all) || to.largest > stepSize || rests < 3 {
		t.Errorf("%d bytes were written with %d rests, %d at a time", to.Len(), rests, to.largest)
	}
}
