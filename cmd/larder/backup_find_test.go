package main

import (
	"strings"
	"testing"

	"github.com/larder-db/larder/engine"
	"github.com/larder-db/larder/engine/command"
)

func TestFindCommands(t *testing.T) {
	b := &engine.Batch{}
	add := func(words ...string) {
		args := make([][]byte, len(words))
		for i, w := range words {
			args[i] = []byte(w)
		}
		b.AddWrite(command.Lookup(args[0]), 0, args)
	}
	add("SET", "cart:1", "x")
	add("flushall")
	add("DEL", "cart:1", "cart:2")
	add("DEL", "other")
	add("EVAL", "return redis.call('FlushAll')", "0")
	add(command.DropIndex, "products")
	entry := b.Seal(engine.Header{Level: 1, Clock: 5000})
	for _, c := range []struct {
		find backupFindCmd
		want []string
	}{
		{backupFindCmd{}, []string{`db=0 "flushall"`, `db=0 "EVAL"`}},
		{backupFindCmd{Match: "cart:*"}, []string{`db=0 "flushall"`, `db=0 "DEL" "cart:1"`, `db=0 "EVAL"`}},
		{backupFindCmd{Commands: []string{"set"}}, []string{`db=0 "SET" "cart:1"`}},
		{backupFindCmd{Commands: []string{"ft.dropindex"}}, []string{`db=0 "FT.DROPINDEX" "products"`}},
		{backupFindCmd{Commands: []string{"HSET"}}, nil},
	} {
		lines, clock, err := c.find.finder().searchEntry(entry)
		if err != nil || clock != 5000 || len(lines) != len(c.want) {
			t.Errorf("%v: %q, %v", c.find, lines, err)
			continue
		}
		for i, want := range c.want {
			if !strings.HasPrefix(lines[i], want) {
				t.Errorf("%v: %q, not %q", c.find, lines[i], want)
			}
		}
	}
}
