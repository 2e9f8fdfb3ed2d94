package peer

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"runtime"
	"testing"
)

// sampleText returns n bytes of JSON records.
func sampleText(r *rand.Rand, n int) (b []byte) {
	for len(b) < n {
		b = fmt.Appendf(b, `{"id":%d,"state":"waiting","currency":"EUR","quantity":%d},`, r.IntN(1e7), r.IntN(4))
	}
	return b[:n]
}

func sampleNoise(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(n)}).Read(b) // never fails
	return b
}

func TestCompressionIsNegotiated(t *testing.T) {
	type end struct {
		mode Compression
		zone string
	}
	for _, c := range []struct {
		a, b       end
		kind       byte
		compressed bool
	}{
		{end{zone: "a"}, end{zone: "b"}, Raft, true},
		{end{zone: "a"}, end{zone: "a"}, Raft, false},
		{end{zone: "a"}, end{}, Raft, false},
		{end{zone: "a"}, end{zone: "b"}, Snapshot, false},
		{end{mode: CompressAlways}, end{mode: CompressAlways}, Raft, true},
		{end{mode: CompressAlways}, end{}, Raft, false},
		{end{mode: CompressAlways, zone: "a"}, end{mode: CompressNever, zone: "b"}, Raft, false},
	} {
		for _, ends := range [][2]end{{c.a, c.b}, {c.b, c.a}} {
			var endpoints [2]*Endpoint
			for i, x := range ends {
				o := options(fmt.Sprint(i))
				o.Compression, o.Zone = x.mode, x.zone
				endpoints[i] = listen(t, o)
			}
			l := endpoints[1].Serve(Service{Kind: c.kind})
			dialed, err := dial(t, endpoints[0], endpoints[1], Service{Kind: c.kind})
			if err != nil {
				t.Fatal(err)
			}
			accepted, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			checkRoundTrip(t, dialed, accepted)
			text := bytes.Repeat([]byte("text"), 2000)
			got := make([]byte, len(text))
			_, err = dialed.Write(text)
			if _, readErr := io.ReadFull(accepted, got); err != nil || readErr != nil || !bytes.Equal(got, text) {
				t.Fatalf("%+v: the text has not arrived: %v, %v", ends, err, readErr)
			}
			if sent := endpoints[0].Traffic().Out; (sent < 1000) != c.compressed {
				t.Errorf("%+v: %d bytes were sent, want compression: %t", ends, sent, c.compressed)
			}
		}
	}
}

func TestTLSIsCompressedOnlyOnRequest(t *testing.T) {
	for _, hasAuthority := range []bool{false, true} {
		oa, ob, s := options("a"), options("b"), Service{Raft, 1}
		oa.Zone, ob.Zone = "east", "west"
		if ours := newAuthority(t); hasAuthority {
			oa.TLS, ob.TLS = always(ours.config(t, ours)), always(ours.config(t, ours))
		}
		b := listen(t, ob)
		b.Serve(s)
		c, err := dial(t, listen(t, oa), b, s)
		if err != nil {
			t.Fatal(err)
		}
		if _, compressed := c.(*Conn).writer.(*frameWriter); compressed == hasAuthority {
			t.Errorf("with an authority: %t, compressed: %t", hasAuthority, compressed)
		}
	}
}

// unsteadyReader returns few bytes at a time, and often times out.
type unsteadyReader struct {
	io.Reader
	random *rand.Rand
}

func (r unsteadyReader) Read(p []byte) (int, error) {
	if r.random.IntN(3) == 0 {
		return 0, os.ErrDeadlineExceeded
	}
	return r.Reader.Read(p[:min(len(p), 1<<r.random.IntN(14))])
}

// More connections than there are encoders send all kinds of data, and their readers are interrupted anywhere.
func TestFramesArriveIntact(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var pool encoderPool
	var wires, sent [maxEncoders + 5]bytes.Buffer
	var writers []*frameWriter
	for i := range wires {
		writers = append(writers, newFrameWriter(&wires[i], &pool))
	}
	for range 1500 {
		i, size := r.IntN(len(writers)), r.IntN(1<<r.IntN(19))
		data := [][]byte{sampleText(r, size), sampleNoise(size), make([]byte, size)}[r.IntN(3)]
		if n, err := writers[i].Write(data); n != size || err != nil {
			t.Fatal(n, err)
		}
		sent[i].Write(data)
	}
	if pool.mu.count != maxEncoders {
		t.Errorf("there are %d encoders, want %d", pool.mu.count, maxEncoders)
	}
	buffer := make([]byte, 1<<17)
	for i := range wires {
		var got []byte
		for reader := newFrameReader(unsteadyReader{&wires[i], r}); ; {
			n, err := reader.Read(buffer[:1<<r.IntN(18)])
			if got = append(got, buffer[:n]...); errors.Is(err, io.EOF) {
				break
			} else if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Fatal(err)
			}
		}
		if !bytes.Equal(got, sent[i].Bytes()) {
			t.Errorf("connection %d has delivered %d bytes that differ from the %d sent", i, len(got), sent[i].Len())
		}
	}
}

func TestCompressedSizes(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, c := range []struct {
		name     string
		message  func() []byte
		maxShare float64
		encoders int
	}{
		{"pages", func() []byte { return sampleText(r, 80_000) }, 0.2, 1},
		{"small messages", func() []byte { return sampleText(r, 250) }, 0.35, 1},
		{"random values", func() []byte { return append(sampleText(r, 100), sampleNoise(1000+r.IntN(100_000))...) }, 1.001, 0},
	} {
		var wire bytes.Buffer
		var pool encoderPool
		w, total := newFrameWriter(&wire, &pool), 0
		for range 200 {
			n, _ := w.Write(c.message())
			total += n
		}
		if share := float64(wire.Len()) / float64(total); share > c.maxShare || pool.mu.count != c.encoders {
			t.Errorf("%s: %.3f of the bytes were sent, with %d encoders; want %.3f and %d", c.name, share, pool.mu.count, c.maxShare, c.encoders)
		}
	}
}

func TestMemoryOfCompression(t *testing.T) {
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // the second one empties the pools
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	text := sampleText(rand.New(rand.NewPCG(1, 2)), 4<<20)
	wire := bytes.NewBuffer(make([]byte, 0, len(text)))
	before := heap()
	w := newFrameWriter(wire, new(encoderPool))
	_, _ = w.Write(text)
	encoder := heap() - before
	r := newFrameReader(wire)
	if n, err := io.Copy(io.Discard, r); n != int64(len(text)) || err != nil {
		t.Fatal(n, err)
	}
	decoder := heap() - before - encoder
	if encoder > 1<<20 || decoder > 700<<10 {
		t.Errorf("an encoder takes %d bytes, and a decoder %d", encoder, decoder)
	}
	for range maxEncoders {
		_, _ = newFrameWriter(io.Discard, w.encoders).Write(text[:takeOverBytes])
	}
	_, _ = w.Write([]byte("ping"))
	if got, err := io.ReadAll(r); string(got) != "ping" || err != nil || r.stream != nil {
		t.Errorf("got %q (%v); the connection keeps a decoder after it has lost its encoder: %t", got, err, r.stream != nil)
	}
	runtime.KeepAlive([]any{text, w, r})
}

func FuzzFrames(f *testing.F) {
	var wire bytes.Buffer
	_, _ = newFrameWriter(&wire, new(encoderPool)).Write(make([]byte, 2*maxFrameData))
	f.Add(wire.Bytes())
	f.Add(wire.Bytes()[:wire.Len()-1])
	f.Add(appendFrameHeader(nil, framePlain, maxFrameData+1))
	f.Add(append(appendFrameHeader(nil, frameContinues, 10), 1, 0))
	f.Add(append(appendFrameHeader(nil, frameBegins, 10), 9, 0x28, 0xb5, 0x2f, 0xfd, 0, 0x88, 0, 0, 0)) // a window of 128 MiB
	f.Add(bytes.Repeat([]byte{0xff}, 20))
	f.Fuzz(func(t *testing.T, input []byte) {
		n, err := io.Copy(io.Discard, newFrameReader(bytes.NewReader(input)))
		if limit := int64(len(input)/4+1) * maxFrameData; n > limit {
			t.Errorf("%d bytes have expanded to %d (%v)", len(input), n, err)
		}
	})
}

func BenchmarkFrames(b *testing.B) {
	r := rand.New(rand.NewPCG(1, 2))
	for name, data := range map[string][]byte{"text": sampleText(r, 4<<20), "noise": sampleNoise(4 << 20)} {
		for _, size := range []int{200, 2000, 80_000} {
			b.Run(fmt.Sprint(name, size), func(b *testing.B) {
				var wire bytes.Buffer
				w, reader, got := newFrameWriter(&wire, new(encoderPool)), newFrameReader(&wire), make([]byte, size)
				for at := 0; b.Loop(); at = (at + size) % (len(data) - size) {
					_, _ = w.Write(data[at : at+size])
					if _, err := io.ReadFull(reader, got); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
