package backup

import (
	"crypto/sha256"
	"io"
	"runtime"
	"slices"
)

// stepSize is how many bytes are copied, hashed or compressed at a time. Go cannot preempt a copy or a hash, so a long
// one delays the garbage collector and with it every goroutine. Copying 64 MiB into fresh memory takes hundreds of
// milliseconds. A loop of small copies must also yield explicitly, because preemption rarely catches it between two
// copies.
const stepSize = 64 << 10

// objectBuffer accumulates the bytes of an object. Unlike bytes.Buffer, it does not double beyond MaxObject, and it
// copies in small steps when it grows.
type objectBuffer []byte

// Write implements io.Writer.
func (o *objectBuffer) Write(b []byte) (int, error) {
	if need := len(*o) + len(b); need > cap(*o) {
		larger := make(objectBuffer, 0, max(need, min(2*cap(*o), MaxObject)))
		larger.appendInSteps(*o)
		*o = larger
	}
	o.appendInSteps(b)
	return len(b), nil
}

// appendInSteps appends b, yielding the CPU after every stepSize bytes. The buffer must have enough capacity.
func (o *objectBuffer) appendInSteps(b []byte) {
	for part := range slices.Chunk(b, stepSize) {
		*o = append(*o, part...)
		if len(part) == stepSize {
			runtime.Gosched()
		}
	}
}

// readObject reads until EOF or until it has limit bytes.
func readObject(from io.Reader, limit int64) ([]byte, error) {
	var o objectBuffer
	_, err := io.Copy(&o, io.LimitReader(from, limit))
	return o, err
}

// sha256InSteps returns the SHA-256 of b, hashing stepSize bytes at a time.
func sha256InSteps(b []byte) (sum [sha256.Size]byte) {
	hash := sha256.New()
	_ = writeInSteps(hash, b, func() {}) // a hash never fails
	hash.Sum(sum[:0])
	return sum
}

// writeInSteps writes b in pieces of stepSize bytes, and calls throttle after each to leave CPU time for clients.
func writeInSteps(to io.Writer, b []byte, throttle func()) error {
	for part := range slices.Chunk(b, stepSize) {
		if _, err := to.Write(part); err != nil {
			return err
		}
		throttle()
	}
	return nil
}
