package workloads

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/larder-db/larder/internal/replyio"
)

// setupDepth is the number of steps per pipeline in the setup.
const setupDepth = 500

// Client sends a workload over one connection. The caller limits the time of its calls, by a deadline or by closing the
// connection.
type Client struct {
	workload Workload
	step     step
	conn     io.Writer
	in       *bufio.Reader
	encoder  encoder

	// See EndPipelinesWith.
	ending     step
	readEnding func(*bufio.Reader) error
}

// NewClient returns a client whose requests depend only on the seed and on the arguments of its calls.
func NewClient(conn io.ReadWriter, w Workload, seed uint64) *Client {
	return &Client{workload: w, step: w.parse(w.Step), conn: conn, in: bufio.NewReaderSize(conn, 64<<10),
		encoder: encoder{random: rand.New(rand.NewPCG(seed, 1))}}
}

// EndPipelinesWith makes RunPipeline send further commands after the last step. read must consume their replies, and its
// error fails the pipeline.
func (c *Client) EndPipelinesWith(commands string, read func(*bufio.Reader) error) {
	c.ending, c.readEnding = c.workload.parse(commands), read
}

// LoadScript loads the workload's script, if it has one.
func (c *Client) LoadScript() error {
	if c.workload.Script == "" {
		return nil
	}
	load := command{{{literal: "SCRIPT"}}, {{literal: "LOAD"}}, {{literal: c.workload.Script}}}
	c.encoder.appendStep(step{load}, stepValues{})
	return c.flush(1)
}

// SetUp deletes all keys, loads the script and writes the workload's initial data. It returns the number of its steps, at
// which the numbers of further steps must begin.
func (c *Client) SetUp(now time.Time) (steps int, err error) {
	w := c.workload
	reset := w.parse("FLUSHALL SYNC")
	if w.Create != "" {
		reset = append(reset, w.parse(w.Create)...)
	}
	c.encoder.appendStep(reset, stepValues{})
	if err := c.flush(len(reset)); err != nil {
		return 0, err
	}
	if err := c.LoadScript(); err != nil {
		return 0, err
	}
	setup := w.parse(cmp.Or(w.Setup, w.Step))
	steps = w.Size * max(w.Fill, 1)
	for first := 0; first < steps; first += setupDepth {
		end := min(first+setupDepth, steps)
		for n := first; n < end; n++ {
			c.encoder.appendStep(setup, stepValues{id: n % w.Size, sequence: n, nowMillis: now.UnixMilli()})
		}
		if err := c.flush((end - first) * len(setup)); err != nil {
			return 0, err
		}
	}
	return steps, nil
}

// RunPipeline sends Depth steps, numbered from first, and reads their replies. It allocates nothing once its buffers have
// grown.
func (c *Client) RunPipeline(first int, now time.Time) error {
	for i := range c.workload.Depth {
		id := c.encoder.random.IntN(c.workload.Size)
		c.encoder.appendStep(c.step, stepValues{id: id, sequence: first + i, nowMillis: now.UnixMilli()})
	}
	c.encoder.appendStep(c.ending, stepValues{})
	if err := c.flush(c.workload.Depth * len(c.step)); err != nil || c.ending == nil {
		return err
	}
	return c.readEnding(c.in)
}

// flush sends the encoded commands, and discards their replies. It fails if a reply contains an error.
func (c *Client) flush(replies int) error {
	_, err := c.conn.Write(c.encoder.out)
	c.encoder.out = c.encoder.out[:0]
	for ; replies > 0 && err == nil; replies-- {
		var elements int
		elements, err = c.skipValue()
		replies += elements
	}
	return err
}

// skipValue consumes a scalar, or the header of an array, whose length it returns.
func (c *Client) skipValue() (elements int, err error) {
	kind, text, err := replyio.ReadHeader(c.in, 0)
	if err != nil || kind == '+' || kind == ':' {
		return 0, err
	}
	if kind != '$' && kind != '*' {
		return 0, fmt.Errorf("unexpected reply %.200q", string(kind)+string(text))
	}
	length, err := strconv.Atoi(string(text))
	if err != nil || length < 0 {
		return 0, err
	}
	if kind == '*' {
		return length, nil
	}
	_, err = c.in.Discard(length + len("\r\n"))
	return 0, err
}
