package command

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/redistest"
)

// Compares the descriptors of string and bitmap commands with every field of redis-server's COMMAND.
func TestStringRowsAgainstRedis(t *testing.T) {
	server := newRedis(t)
	for _, desc := range slices.Concat(stringCommands, bitmapCommands, hyperLogLogCommands, geoCommands) {
		info := server.Theirs("COMMAND", "INFO", desc.Name)
		ours := string(commandInfo(desc))
		if since72(t, info, ours) {
			info = ours
		}
		if ours != info {
			t.Errorf("COMMAND INFO %s\n ours   %s\n theirs %s", desc.Name, shorten(ours), shorten(info))
		}
		docs := redistest.Elements(server.Theirs("COMMAND", "DOCS", desc.Name))
		for _, field := range [][2]string{{"since", desc.Since}, {"group", desc.Group}} {
			if at := slices.Index(docs, field[0]); at < 0 || docs[at+1] != field[1] {
				t.Errorf("COMMAND DOCS %s: %s is %s, theirs %q", desc.Name, field[0], field[1], docs)
			}
		}
		if desc.Summary == "" || slices.Contains(docs, strings.TrimSuffix(desc.Summary, ".")) {
			t.Errorf("%s: the summary %q is empty or copied from Redis", desc.Name, desc.Summary)
		}
	}
}

// since72 reports whether our COMMAND INFO reply is that of Redis 7.2, for a command where 7.0 differs.
func since72(t *testing.T, theirs, ours string) bool {
	info := redistest.Parse(t, theirs).([]any)
	before := fmt.Sprint(info)
	redistest.UpdateCommandInfoTo72(info[0])
	after := fmt.Sprint(info)
	return after != before && after == fmt.Sprint(redistest.Parse(t, ours))
}

// commandInfo formats a descriptor like the RESP2 reply of COMMAND INFO.
func commandInfo(desc Command) []byte {
	w := &respWriter{proto: 2}
	simples := func(words []string, prefix string) {
		w.Array(len(words))
		for _, word := range words {
			w.Simple(prefix + word)
		}
	}
	first, last, step := desc.KeyRange()
	w.Array(1)
	w.Array(10)
	w.BulkString(strings.ToLower(desc.Name))
	w.Int(int64(desc.Arity))
	simples(desc.Flags.Names(), "")
	w.Int(int64(first))
	w.Int(int64(last))
	w.Int(int64(step))
	simples(desc.Categories(), "@")
	w.Array(len(desc.Tips))
	for _, tip := range desc.Tips {
		w.BulkString(tip)
	}
	w.Array(len(desc.Keys))
	for _, k := range desc.Keys {
		if k.Notes != "" {
			w.Map(4)
			w.BulkString("notes")
			w.BulkString(k.Notes)
		} else {
			w.Map(3)
		}
		w.BulkString("flags")
		simples(k.Use.Names(), "")
		w.BulkString("begin_search")
		w.Map(2)
		w.BulkString("type")
		w.BulkString("index")
		w.BulkString("spec")
		w.Map(1)
		w.BulkString("index")
		w.Int(int64(k.First))
		w.BulkString("find_keys")
		w.Map(2)
		w.BulkString("type")
		w.BulkString("range")
		w.BulkString("spec")
		w.Map(3)
		lastKey := k.Last
		if lastKey > 0 {
			lastKey -= k.First // Redis counts from the first key
		}
		w.BulkString("lastkey")
		w.Int(int64(lastKey))
		w.BulkString("keystep")
		w.Int(int64(k.Step))
		w.BulkString("limit")
		w.Int(int64(k.Limit))
	}
	w.Array(0) // no subcommands
	return w.out
}
