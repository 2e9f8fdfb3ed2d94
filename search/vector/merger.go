package vector

import (
	"io"
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// Merger is a faster replacement for pebble.DefaultMerger, with the same name and results. The default allocates a new
// buffer for each operand, which takes about as long as the rest of reading a partition.
var Merger = &pebble.Merger{
	Name: pebble.DefaultMerger.Name,
	Merge: func(_, value []byte) (pebble.ValueMerger, error) {
		c := concatenatorPool.Get().(*concatenator)
		c.start = len(c.buf)
		return c, c.MergeOlder(value)
	},
}

var concatenatorPool = sync.Pool{New: func() any { return new(concatenator) }}

// A concatenator builds a value at the end of its buffer, because reads and compactions see the newest operand first.
type concatenator struct {
	buf   []byte
	start int
}

// reserve makes room for n bytes before the value.
func (c *concatenator) reserve(n int) {
	if n <= c.start {
		return
	}
	value := c.buf[c.start:]
	c.buf = make([]byte, 2*(len(value)+n))
	c.start = len(c.buf) - len(value)
	copy(c.buf[c.start:], value)
}

func (c *concatenator) MergeOlder(value []byte) error {
	c.reserve(len(value))
	c.start -= len(value)
	copy(c.buf[c.start:], value)
	return nil
}

func (c *concatenator) MergeNewer(value []byte) error {
	c.reserve(len(value))
	copy(c.buf[c.start-len(value):], c.buf[c.start:])
	c.start -= len(value)
	copy(c.buf[len(c.buf)-len(value):], value)
	return nil
}

func (c *concatenator) Finish(bool) ([]byte, io.Closer, error) { return c.buf[c.start:], c, nil }

// Close recycles the buffer that Finish returned.
func (c *concatenator) Close() error {
	concatenatorPool.Put(c)
	return nil
}
