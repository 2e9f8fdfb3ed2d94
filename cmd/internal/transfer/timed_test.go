package transfer

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/rdb"
)

// hashTarget is a fake target with one hash. It checks that each field arrives in the same batch as its expiry time.
type hashTarget struct {
	t             *testing.T
	fields        map[string]string
	deadlines     map[string]string
	firstField    string // the field that RESTORE created
	expire        string
	maxBatchBytes int // the size of the largest batch of commands
}

func (g *hashTarget) Send(_ int, args ...[]byte) error {
	g.t.Errorf("%.100q was sent outside a batch", args)
	return nil
}

func (g *hashTarget) Ask(_ int, _ bool, args ...[]byte) (r reply, was bool, err error) {
	switch string(args[0]) {
	case "RESTORE":
		o, err := rdb.ParseDump(args[3])
		if err != nil || o.Len != 1 || o.Timed == nil {
			g.t.Errorf("the first command is %q: %v", args, err)
		}
		for f := range o.Timed {
			g.firstField = string(f.Name)
			g.fields[g.firstField], g.deadlines[g.firstField] = string(f.Value), fmt.Sprint(f.Deadline)
		}
	case "PEXPIREAT":
		g.expire = string(args[2])
	default:
		g.t.Errorf("unexpected command %.100q", args)
	}
	return reply{}, false, nil
}

func (g *hashTarget) AskAll(_ int, _ []byte, calls [][][]byte, _ func(ServerError) bool) error {
	timed, size := map[string]bool{}, 0
	for _, args := range calls {
		size += len(bytes.Join(args, nil))
		switch string(args[0]) {
		case "HSET":
			for i := 2; i < len(args); i += 2 {
				g.fields[string(args[i])], timed[string(args[i])] = string(args[i+1]), false
			}
		case "HPEXPIREAT":
			for _, name := range args[5:] {
				g.deadlines[string(name)], timed[string(name)] = string(args[2]), true
			}
		}
	}
	for name, ends := range timed {
		if ends == strings.HasPrefix(name, "stays") {
			g.t.Errorf("field %s lacks its expiry time, or has an unexpected one", name)
		}
	}
	g.maxBatchBytes = max(g.maxBatchBytes, size)
	return nil
}

// TestHashWithFieldTTLsIsSentInBatches checks that a large hash is imported in batches of bounded size, and that each field arrives
// together with its expiry time.
func TestHashWithFieldTTLsIsSentInBatches(t *testing.T) {
	const fields, first = 20_000, 1 << 41
	field := func(i int) value.Field {
		f := value.Field{Name: fmt.Append(nil, "f", i), Value: make([]byte, 100), Deadline: first + int64(i%100)}
		binary.BigEndian.PutUint64(f.Value, uint64(i))
		_, _ = rand.NewChaCha8([32]byte(f.Value)).Read(f.Value) // random, so that compression does not shrink the value
		if i%10 == 9 {
			f.Name, f.Deadline = fmt.Append(nil, "stays", i), 0
		}
		return f
	}
	var file bytes.Buffer
	w := rdb.NewFileWriter(&file, rdb.TimedVersion)
	err := w.Key(0, []byte("h"), first+1000, rdb.Object{Kind: value.Hash, Len: fields, FirstDeadline: first, Timed: func(yield func(value.Field) bool) {
		for i := 0; i < fields && yield(field(i)); i++ {
		}
	}})
	if err == nil {
		err = w.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	g := &hashTarget{t: t, fields: map[string]string{}, deadlines: map[string]string{}}
	written := 0
	l := &loader{sink: g, now: func() int64 { return 1 }, onWritten: func() { written++ }}
	in, err := rdb.NewFile(&file)
	for err == nil {
		var it *rdb.Item
		if it, err = in.Next(); err == nil {
			err = l.sendItem(it)
		}
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	for i := range fields {
		f := field(i)
		wantDeadline := fmt.Sprint(f.Deadline)
		if f.Deadline == 0 {
			wantDeadline = ""
		}
		if name := string(f.Name); g.fields[name] != string(f.Value) || g.deadlines[name] != wantDeadline {
			t.Fatalf("%s is %.20q and expires at %q, want %q", name, g.fields[name], g.deadlines[name], wantDeadline)
		}
	}
	if len(g.fields) != fields || g.maxBatchBytes > 2*maxAddBytes || g.expire != fmt.Sprint(first+1000) || written != 1 {
		t.Errorf("got %d fields in batches of up to %d bytes; the key expires at %s", len(g.fields), g.maxBatchBytes, g.expire)
	}
}
