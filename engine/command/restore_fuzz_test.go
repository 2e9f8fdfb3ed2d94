package command

import (
	"encoding/binary"
	"hash/crc64"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/value/rdb"
)

// A body with a valid footer is either rejected without any change, or is stored and round-trips through DUMP.
func FuzzRestore(f *testing.F) {
	o := &oracle{t: f, proto: 2, space: newSpace(f)}
	if _, err := exec.LookPath("redis-server"); err == nil {
		o.redis = startRedis(f).Dial()
		o.Theirs("XADD", "k", "5-5", "name", "value", "number", "12345")
		o.Theirs("XADD", "k", "5-6", "other", "value")
		o.Theirs("XGROUP", "CREATE", "k", "group", "0")
		o.Theirs("XREADGROUP", "GROUP", "group", "alice", "COUNT", "1", "STREAMS", "k", ">")
		for range 2 {
			payload := o.dumped("k")
			f.Add([]byte(payload[:len(payload)-footerSize]))
			o.Theirs("XDEL", "k", "5-5")
		}
		for _, kind := range collectionKinds {
			for _, n := range []int{1, 3, 150, 600} {
				for form := range forms {
					o.FillTheirs("k", kind, n, form)
					payload := o.dumped("k")
					f.Add([]byte(payload[:len(payload)-footerSize]))
				}
			}
		}
	}
	f.Add([]byte("\x00\x05larder"))
	digest := func(key string) (d Digest) {
		o.space.write(1, 0, func(tx *keyspace.Tx) {
			d = Digest{}
			if e, ok := tx.Peek(0, []byte(key)); ok {
				d = DigestValue(tx, 0, []byte(key), e)
			}
		})
		return d
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		o.t = t
		o.Ours("SET", "k", "before")
		before := digest("k")
		got := o.Ours("RESTORE", "k", "0", withFooter(body), "REPLACE")
		if strings.HasPrefix(got, "-") {
			if got != "-ERR Bad data format\r\n" || digest("k") != before {
				t.Fatalf("%x: got %q, want a format error and an unchanged key", body, got)
			}
			return
		}
		payload := o.bulk(o.Ours("DUMP", "k"))
		if got := o.Ours("RESTORE", "k2", "0", payload, "REPLACE"); got != "+OK\r\n" || digest("k2") != digest("k") {
			t.Fatalf("%x: restoring its dump returned %q, want OK and the same digest", body, got)
		}
	})
}

// footerSize is the length of a payload's version and checksum.
const footerSize = 10

// withFooter appends a valid version and checksum to a payload's body.
func withFooter(body []byte) string { return withVersionFooter(rdb.Version, body) }

// withVersionFooter is like withFooter, for the given RDB version.
func withVersionFooter(version uint16, body []byte) string {
	table := crc64.MakeTable(0x95ac9329ac4bc9b5) // the Jones polynomial, reversed
	b := binary.LittleEndian.AppendUint16(slices.Clone(body), version)
	return string(binary.LittleEndian.AppendUint64(b, ^crc64.Update(^uint64(0), table, b)))
}
