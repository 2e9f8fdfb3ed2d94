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

// gathering is a server with one hash, of which it knows what has been done together.
type gathering struct {
	t         *testing.T
	fields    map[string]string
	deadlines map[string]string
	begun     string // by RESTORE
	expire    string
	most      int // bytes of commands that came together
}

func (g *gathering) Send(_ int, args ...[]byte) error {
	g.t.Errorf("%.100q goes alone", args)
	return nil
}

func (g *gathering) Ask(_ int, _ bool, args ...[]byte) (r reply, was bool, err error) {
	switch string(args[0]) {
	case "RESTORE":
		o, err := rdb.ParseDump(args[3])
		if err != nil || o.Len != 1 || o.Timed == nil {
			g.t.Errorf("it begins with %q: %v", args, err)
		}
		for f := range o.Timed {
			g.begun = string(f.Name)
			g.fields[g.begun], g.deadlines[g.begun] = string(f.Value), fmt.Sprint(f.Deadline)
		}
	case "PEXPIREAT":
		g.expire = string(args[2])
	default:
		g.t.Errorf("%.100q is asked", args)
	}
	return reply{}, false, nil
}

func (g *gathering) AskAll(_ int, _ []byte, calls [][][]byte, _ func(ServerError) bool) error {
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
			g.t.Errorf("%s came without its deadline, or got one", name)
		}
	}
	g.most = max(g.most, size)
	return nil
}

// TestTimedHashesGoInParts: a large hash is not sent as one command, and each field comes with its deadline.
func TestTimedHashesGoInParts(t *testing.T) {
	const fields, first = 20_000, 1 << 41
	field := func(i int) value.Field {
		f := value.Field{Name: fmt.Append(nil, "f", i), Value: make([]byte, 100), Deadline: first + int64(i%100)}
		binary.BigEndian.PutUint64(f.Value, uint64(i))
		_, _ = rand.NewChaCha8([32]byte(f.Value)).Read(f.Value) // what can be compressed is not large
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
	g := &gathering{t: t, fields: map[string]string{}, deadlines: map[string]string{}}
	taken := 0
	l := &loader{sink: g, now: func() int64 { return 1 }, onWritten: func() { taken++ }}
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
		ends := fmt.Sprint(f.Deadline)
		if f.Deadline == 0 {
			ends = ""
		}
		if name := string(f.Name); g.fields[name] != string(f.Value) || g.deadlines[name] != ends {
			t.Fatalf("%s is %.20q and ends at %q instead of %q", name, g.fields[name], g.deadlines[name], ends)
		}
	}
	if len(g.fields) != fields || g.most > 2*maxAddBytes || g.expire != fmt.Sprint(first+1000) || taken != 1 {
		t.Errorf("%d fields, up to %d bytes together; the key ends at %s", len(g.fields), g.most, g.expire)
	}
}
