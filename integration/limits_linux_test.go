package integration

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// TestFewOpenFiles has more clients come than a server with few file descriptors can take. Those that it takes are served, the
// store among them, and the others are told.
func TestFewOpenFiles(t *testing.T) {
	t.Parallel()
	s := newLarder(t, t.TempDir(), "--cluster-port", "-1", "--admin-port", "-1")
	bound(s, "-n 256")
	s.start()
	s.awaitLog(t, "Current maximum open files is 256. maxclients has been reduced to 100 to compensate for low ulimit.")
	var served []*wire
	for i := range 100 {
		c := connect(t, s)
		c.want(t, "+OK\r\n", "SET", fmt.Sprint("key:", i), strings.Repeat("x", 10_000))
		served = append(served, c)
	}
	for range 150 {
		if reply, err := connect(t, s).reply(); reply != "-ERR max number of clients reached\r\n" {
			t.Fatalf("one too many is told %q, %v", reply, err)
		}
	}
	for range 3 {
		served[0].save(t)
		served[0].want(t, "+OK\r\n", "DEBUG", "RELOAD")
		for i, c := range served {
			c.want(t, bulk(strings.Repeat("x", 10_000)), "GET", fmt.Sprint("key:", i))
			c.want(t, "+OK\r\n", "SET", fmt.Sprint("key:", i), strings.Repeat("x", 10_000))
		}
	}
}

// TestLittleMemory loads more data than a server may use memory for, in small values and in some larger ones.
func TestLittleMemory(t *testing.T) {
	long.Test(t, "fills a server until the system refuses memory")
	t.Parallel()
	s := newLarder(t, t.TempDir(), "--appendfsync", "everysec")
	bound(s, "-d 400000") // of which threads take up some, without using it
	s.start()
	conn := connect(t, s)
	random := rand.NewChaCha8([32]byte{})
	small, large := make([]byte, 1000), make([]byte, 1<<20)
	_, _ = random.Read(small)
	_, _ = random.Read(large)
	const rounds, each = 1000, 100
	for i := range rounds { // 100 MB, and 50 more
		for j := range each {
			conn.put("SET", fmt.Sprint("key:", i*each+j), string(small))
		}
		if err := conn.send(); err != nil {
			t.Fatal(err)
		}
		for range each {
			if reply, err := conn.reply(); reply != "+OK\r\n" {
				t.Fatalf("round %d: %q, %v", i, reply, err)
			}
		}
		if i%20 == 0 {
			conn.want(t, "+OK\r\n", "SET", fmt.Sprint("large:", i), string(large))
		}
	}
	for i := range rounds {
		conn.want(t, bulk(string(small)), "GET", fmt.Sprint("key:", i*each))
	}
	conn.want(t, bulk(string(large)), "GET", "large:0")
	if mb := residentMB(t, s); mb > 130 {
		t.Errorf("the server takes up %d MB", mb)
	}
}

// TestBoundedAddresses: a server that could not get memory later on says so at the start.
func TestBoundedAddresses(t *testing.T) {
	t.Parallel()
	s := newLarder(t, t.TempDir())
	bound(s, "-v 8000000")
	if said := s.refused(); !strings.Contains(said, "this process may use 8000000 kB of address space (ulimit -v), but Larder needs 68719476736 kB") {
		t.Errorf("it said:\n%s", said)
	}
}
