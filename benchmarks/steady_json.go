package main

import (
	"fmt"
	"math/rand/v2"
	"time"
)

const (
	jsonValueSize = 400
	jsonRow       = "bytes on disk per key, without the log"
)

// jsonDiskUse loads JSON documents, and measures the disk use after Larder's checkpoint or Kvrocks's full compaction.
func (s *steadySession) jsonDiskUse() error {
	if err := s.startServer(); err != nil {
		return err
	}
	if s.serverName == "kvrocks" { // it compresses only if configured to, and by default not the levels that hold a data set this small
		if err := s.runCommand(s.server, '+', "CONFIG", "SET", "rocksdb.compression_start_level", "0"); err != nil {
			return err
		}
		if err := s.runCommand(s.server, '+', "CONFIG", "SET", "rocksdb.compression", "snappy"); err != nil {
			return err
		}
	}
	empty, _ := directoryUse(s.server.dir)
	keys := s.dataBytes() / jsonValueSize
	err := s.runPipelined(s.server, keys, func(out []byte, random *rand.Rand, value []byte, i int) []byte {
		return appendCommand(out, []byte("SET"), keyOf(i), appendUserJSON(value[:0], random, i))
	}, 2*jsonValueSize, func(reply []byte) bool { return reply[0] == '+' })
	if err != nil {
		return err
	}
	if err := s.runCommand(s.server, '+', map[string]string{"larder": "SAVE", baselineName: "SAVE", "kvrocks": "COMPACT"}[s.serverName]); err != nil {
		return err
	}
	if err := s.awaitAllIdleFor(30*time.Second, s.server); err != nil {
		return err
	}
	data, _ := directoryUse(s.server.dir)
	if s.serverName != "kvrocks" { // without the file that reserves disk space
		data -= empty
	}
	s.add(jsonRow, float64(data)/float64(keys), goal{})
	return nil
}

// appendUserJSON appends a user profile of about jsonValueSize bytes, with fixed field names, enumerations, numbers and a random token.
func appendUserJSON(out []byte, random *rand.Rand, id int) []byte {
	pick := func(words ...string) string { return words[random.IntN(len(words))] }
	first := pick("Ada", "Bruno", "Chen", "Dara", "Emil", "Fatima", "Goran", "Hana", "Ivan", "Jun", "Kofi", "Lena")
	last := pick("Almeida", "Berg", "Costa", "Dubois", "Eriksen", "Fischer", "Garcia", "Haddad", "Ito", "Jensen")
	return fmt.Appendf(out, `{"id":%d,"name":"%s %s","email":"%s.%s%d@example.com","status":"%s","plan":"%s","created_at":"2024-%02d-%02dT%02d:%02d:00Z",`+
		`"address":{"street":"%d %s Street","city":"%s","postal_code":"%05d"},"preferences":{"language":"%s","theme":"%s","newsletter":%t,`+
		`"notifications":{"email":%t,"push":%t}},"roles":["%s"],"login_count":%d,"token":"%08x"}`,
		id, first, last, first, last, random.IntN(100), pick("active", "inactive", "pending"), pick("free", "team", "enterprise"),
		1+random.IntN(12), 1+random.IntN(28), random.IntN(24), random.IntN(60),
		1+random.IntN(200), pick("Main", "Station", "Church", "Market", "Harbor"), pick("Lisbon", "Oslo", "Osaka", "Accra", "Toronto", "Lyon"), random.IntN(100_000),
		pick("en", "de", "fr", "ja"), pick("light", "dark"), random.IntN(2) == 0, random.IntN(2) == 0, random.IntN(2) == 0,
		pick("viewer", "editor", "owner"), random.IntN(1000), random.Uint32())
}
