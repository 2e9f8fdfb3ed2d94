package command

import (
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// BenchmarkStreams adds entries to a long stream, trims it, and has a consumer read and acknowledge them.
func BenchmarkStreams(b *testing.B) {
	space := newSpace(b)
	space.write(1, 0, func(tx *keyspace.Tx) {
		tx.Stream(0, []byte("s")).AddGroup([]byte("g"), value.EntryID{}, 0)
	})
	ms := 0
	next := func() []byte {
		ms++
		return []byte(strconv.Itoa(ms) + "-1")
	}
	run := func(name string, arguments func() [][]byte) {
		word, _, _ := strings.Cut(name, " ")
		desc := Lookup([]byte(word))
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			space.write(1, 0, func(tx *keyspace.Tx) {
				for b.Loop() {
					tx.Again(keyspace.Writing, 0)
					desc.Run(tx, arguments(), reply.Discard)
				}
			})
		})
	}
	name, text := []byte("name"), []byte("value of some length")
	run("XADD", func() [][]byte {
		return [][]byte{[]byte("XADD"), []byte("s"), next(), name, text, []byte("number"), []byte("12345678")}
	})
	run("XADD MAXLEN", func() [][]byte {
		return [][]byte{[]byte("XADD"), []byte("t"), []byte("MAXLEN"), []byte("1000"), next(), name, text}
	})
	run("XREADGROUP", func() [][]byte {
		return [][]byte{[]byte("XREADGROUP"), []byte("GROUP"), []byte("g"), []byte("c"), []byte("COUNT"), []byte("1"), []byte("STREAMS"), []byte("s"), []byte(">")}
	})
	acked := 0
	run("XACK", func() [][]byte {
		acked++
		return [][]byte{[]byte("XACK"), []byte("s"), []byte("g"), []byte(strconv.Itoa(acked) + "-1")}
	})
}
