package transport

import (
	"bytes"
	"testing"
)

// TestOutputUsesRecycledBuffers checks that replies beyond one buffer keep their order, and do not grow it.
func TestOutputUsesRecycledBuffers(t *testing.T) {
	o := output{queue: queue{memory: &queueMemory{}}}
	defer o.drop()
	var got, want []byte
	for i, n := range []int{5000, 5000, 5000, 5000, 2*outBufferSize - 20_000, 1, maxTailSize} {
		p := bytes.Repeat([]byte{byte(i)}, n)
		o.write(p)
		want = append(want, p...)
	}
	o.seal()
	for i, k := range o.chunks {
		if got = append(got, k.b...); k.origin != fromPool {
			t.Errorf("chunk %d has %d bytes, and is not from the pool", i, cap(k.b))
		}
	}
	if !bytes.Equal(got, want) {
		t.Errorf("the output of %d bytes differs from the %d that were written", len(got), len(want))
	}
}
