package integration

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// Every release must open all data that an earlier one has written, and be able to modify it. testdata/format<N> contains archives of the
// data directories that the first release with data format N left behind when it was killed:
//
//	node     a standalone node: every type and encoding, TTLs, several databases, transactions, functions, users, a checkpoint and a later log
//	member   a member of a three-node cluster with three shards, one of which received slots from the others
//
// Each archive has a listing of its expected contents. Neither file ever changes. A release whose data older releases cannot open
// introduces a new format. That format gets a line in engine/FORMATS.md. The tests in releases_test.go write its data with the release's
// own binary, so it needs a directory here (-released) only to be covered without the Git history.
//
// format11 also covers the value files of format 10. It has the definitions of search indexes but not their contents,
// which every release must be able to rebuild.
var formats = []string{"format1", "format6", "format11"}

var released = flag.String("released", "", "regenerate the data of the latest format with this release binary")

func formatFile(format, name string) string { return filepath.Join("testdata", format, name) }

// Opens the data directory of a standalone node.
func TestDataOfReleases(t *testing.T) {
	for _, format := range formats {
		t.Run(format, func(t *testing.T) {
			t.Parallel()
			regenerateData(t, format, "node", writeNode)
			dir := unpack(t, formatFile(format, "node.tar.gz"))
			if out, err := runTool(larderProgram, "aof", "check", dir); err != nil {
				t.Errorf("aof check: %v\n%s", err, out)
			}
			checkReleaseData(t, newLarder(t, dir), formatFile(format, "node.txt"))
		})
	}
}

// Opens the data directory of a cluster member. The other members no longer exist, so it is recovered as a new cluster.
func TestMembersOfReleases(t *testing.T) {
	for _, format := range formats {
		t.Run(format, func(t *testing.T) {
			if format != "format1" && *released == "" {
				long.Test(t, "recovers three shards of a format that TestDataOfReleases covers for one")
			}
			t.Parallel()
			regenerateData(t, format, "member", writeMember)
			s := newMember(t, nil, "--cluster-enabled", "yes")
			s.Dir = unpack(t, formatFile(format, "member.tar.gz"))
			mustRunLarder(t, "cluster", "recover", "--clone", "--dir", s.Dir, "--accept-data-loss")
			checkReleaseData(t, s, formatFile(format, "member.txt"))
			awaitSettled(t, s, 1)
		})
	}
}

// checkReleaseData starts a server on a release's data, and compares it with the listing in file: immediately, after every key has been
// rewritten, after a kill, and after a checkpoint and a clean shutdown.
func checkReleaseData(t *testing.T, s *nodes.Server, file string) {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	checkListingAcrossRestarts(t, s, string(b))
}

// checkListingAcrossRestarts is like checkReleaseData, but takes the listing itself.
func checkListingAcrossRestarts(t *testing.T, s *nodes.Server, want string) {
	t.Helper()
	s.Start()
	wantSameListing(t, "at the first start", want, formatListing(t, s))
	rewriteAllKeys(t, s)
	wantSameListing(t, "after rewriting all keys", want, formatListing(t, s))
	s.Kill()
	s.Start()
	wantSameListing(t, "after a kill", want, formatListing(t, s))
	connect(t, s).save(t)
	rewriteAllKeys(t, s)
	s.Terminate()
	s.Start()
	wantSameListing(t, "after a checkpoint and a stop", want, formatListing(t, s))
}

// formatListing lists all keys, and then each search index with the documents that match indexQuery.
func formatListing(t testing.TB, members ...*nodes.Server) string {
	t.Helper()
	text := newListing(t, members...).String()
	l := newListing(t, members...) // in database 0
	if !hasCommand(t, l.conns[0], "FT._LIST") {
		return text
	}
	for _, name := range l.bulkStrings(l.query("FT._LIST")) {
		found := l.queryParsed("FT.SEARCH", name, indexQuery, "NOCONTENT", "LIMIT", "0", "100", "TIMEOUT", "0")
		var keys []string
		for _, key := range found.Elements[1:] {
			keys = append(keys, formatReply(key))
		}
		slices.Sort(keys)
		text += fmt.Sprintf("index %q %s\n", name, strings.Join(keys, " "))
	}
	return text
}

// indexQuery is valid for all indexes of the test data.
const indexQuery = "@a:[1 3] | @a:[42 42] | @a:[88 +inf]"

// rewriteAllKeys modifies every key and reverts the change, so that data in the old format is read, written and deleted.
func rewriteAllKeys(t testing.TB, s *nodes.Server) {
	t.Helper()
	l := newListing(t, s)
	conn := l.conns[0]
	l.forEachKey(func(_ int, key, kind string) {
		const other = "not there yet"
		switch kind {
		case "string":
			tmp := "{" + slotTag(key) + "}" + other
			conn.want(t, "+OK\r\n", "RENAME", key, tmp)
			conn.want(t, "+OK\r\n", "RENAME", tmp, key)
		case "hash":
			conn.want(t, ":1\r\n", "HSET", key, other, "x")
			conn.want(t, ":1\r\n", "HDEL", key, other)
		case "list":
			conn.do(t, "LPUSH", key, other)
			conn.want(t, bulk(other), "LPOP", key)
		case "set":
			member := bulkText(t, conn.do(t, "SRANDMEMBER", key))
			conn.want(t, ":1\r\n", "SREM", key, member)
			conn.want(t, ":1\r\n", "SADD", key, member)
		case "zset":
			conn.want(t, ":1\r\n", "ZADD", key, "0.5", other)
			conn.want(t, ":1\r\n", "ZREM", key, other)
		case "stream":
			conn.want(t, "+OK\r\n", "XGROUP", "CREATE", key, other, "0")
			conn.want(t, ":1\r\n", "XGROUP", "DESTROY", key, other)
		}
	})
}

// slotTag returns the part of a key that determines its slot. It handles only the simple hash tags of these tests.
func slotTag(key string) string {
	if _, rest, ok := strings.Cut(key, "{"); ok {
		if tag, _, ok := strings.Cut(rest, "}"); ok && tag != "" {
			return tag
		}
	}
	return key
}

// regenerateData rewrites the latest format's archive and listing, if -released is set.
func regenerateData(t testing.TB, format, name string, write func(t testing.TB, program string) (dir, listing string)) {
	t.Helper()
	if *released == "" || format != formats[len(formats)-1] {
		return
	}
	dir, listing := write(t, *released)
	if err := os.MkdirAll(formatFile(format, ""), 0o755); err != nil {
		t.Fatal(err)
	}
	pack(t, dir, formatFile(format, name+".tar.gz"))
	if err := os.WriteFile(formatFile(format, name+".txt"), []byte(listing), 0o644); err != nil {
		t.Fatal(err)
	}
}

// pack archives the files under dir without owners or timestamps. It omits the contents of search indexes, and the admin token.
func pack(t testing.TB, dir, archive string) {
	t.Helper()
	f, err := os.Create(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	packed, err := gzip.NewWriterLevel(f, gzip.BestCompression)
	if err != nil {
		t.Fatal(err)
	}
	out := tar.NewWriter(packed)
	err = filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err == nil && d.IsDir() && d.Name() == "search" {
			return filepath.SkipDir
		}
		if err != nil || d.IsDir() || d.Name() == "admin.token" {
			return err
		}
		name, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		b, err := os.ReadFile(path)
		if err == nil {
			err = out.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: filepath.ToSlash(name), Mode: 0o644, Size: int64(len(b))})
		}
		if err == nil {
			_, err = out.Write(b)
		}
		return err
	})
	if err := errors.Join(err, out.Close(), packed.Close()); err != nil {
		t.Fatal(err)
	}
}

// unpack extracts an archive that pack wrote into a new directory.
func unpack(t testing.TB, archive string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	f, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	packed, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	for in := tar.NewReader(packed); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return dir
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, filepath.FromSlash(h.Name))
		b, err := io.ReadAll(in)
		if err == nil {
			err = os.MkdirAll(filepath.Dir(path), 0o755)
		}
		if err == nil {
			err = os.WriteFile(path, b, 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}
