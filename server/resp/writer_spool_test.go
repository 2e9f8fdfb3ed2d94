package resp

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/server/internal/limits/spool"
)

func newSpoolingWriter(t *testing.T, diskBytes int64) *Writer {
	pool := spool.NewPool(t.TempDir())
	pool.SetLimits(spool.BlockSize, diskBytes)
	t.Cleanup(pool.Close)
	return &Writer{Spool: pool}
}

// largeReplies write more than a megabyte each.
var largeReplies = map[string]func(w reply.Writer){
	"one string": func(w reply.Writer) { w.Bulk(bytes.Repeat([]byte("abc"), 500_000)) },
	"integers": func(w reply.Writer) {
		for i := range 200_000 {
			w.Int(int64(i))
		}
	},
	"doubles": func(w reply.Writer) {
		for i := range 120_000 {
			w.Double(float64(i))
		}
	},
	"parts": func(w reply.Writer) {
		data := bytes.Repeat([]byte("abcdefg"), 200_000)
		reply.BulkParts(w, len(data), slices.Chunk(data, 16_000))
	},
	"list": func(w reply.Writer) {
		list := reply.NewList(w)
		defer list.Close()
		for i := range 2000 {
			list.Add(bytes.Repeat([]byte{byte(i)}, i))
		}
		w.Array(list.Len())
		list.Flush()
	},
}

func TestSpooledOutputIsUnchanged(t *testing.T) {
	for name, write := range largeReplies {
		var plain Writer
		write(struct{ reply.Writer }{&plain}) // hides reply.Spooler
		w := newSpoolingWriter(t, 1<<30)
		write(w)
		if err := w.EndReply(); err != nil || !bytes.Equal(w.Output().Prefix(w.Len()), plain.Buf) {
			t.Errorf("%s: got %d bytes that differ from the %d expected (%v)", name, w.Len(), len(plain.Buf), err)
		}
		if cap(w.Buf) > 2*maxBuffered || name == "parts" && cap(w.Buf) > maxUnspooled {
			t.Errorf("%s: the heap buffer has %d bytes", name, cap(w.Buf))
		}
		if w.Reset(); w.Spool.InMemory()+w.Spool.OnDisk() != 0 {
			t.Errorf("%s: the spool is not empty after Reset", name)
		}
	}
}

func TestFullSpoolReplacesOnlyTheLargeReply(t *testing.T) {
	first := strings.Repeat("f", 300_000)
	for name, write := range largeReplies {
		w := newSpoolingWriter(t, spool.BlockSize)
		w.Bulk([]byte(first))
		if err := w.EndReply(); err != nil {
			t.Fatal(err)
		}
		write(w)
		if w.EndReply() == nil || w.Errors() != 1 {
			t.Errorf("%s: no error", name)
		}
		const short = 100_000 // more than the spool has room for
		for range short {
			w.Int(12345)
			if err := w.EndReply(); err != nil {
				t.Fatalf("%s: a short reply was lost: %v", name, err)
			}
		}
		got := string(w.Output().Prefix(w.Len()))
		got, hasFirst := strings.CutPrefix(got, "$300000\r\n"+first+"\r\n")
		got, hasShort := strings.CutSuffix(got, strings.Repeat(":12345\r\n", short))
		if !hasFirst || !hasShort || !strings.HasPrefix(got, "-ERR ") || strings.Count(got, "\n") != 1 || !strings.Contains(got, "max-reply-spill") {
			t.Errorf("%s: first reply intact: %t; short replies intact: %t; between them: %.200q", name, hasFirst, hasShort, got)
		}
		w.Reset()
	}
}
