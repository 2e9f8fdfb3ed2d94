package client

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
)

// ringOf returns a ring whose servers are their own names.
func ringOf(t *testing.T, names ...string) *Ring[string] {
	t.Helper()
	servers := map[string]string{}
	for _, name := range names {
		servers[name] = name
	}
	r, err := NewRing(servers)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// Keys are spread evenly. An added server takes some keys from each existing one, and no other key moves.
func TestRingMovesFewKeys(t *testing.T) {
	const keys = 20000
	names := []string{"s0"}
	old := ringOf(t, names...)
	for n := 2; n <= 12; n++ {
		added := "s" + strconv.Itoa(n-1)
		names = append(names, added)
		now, held := ringOf(t, names...), map[string]int{}
		for i := range keys {
			key := fmt.Sprint("user:", i)
			was, is := old.For(key), now.For(key)
			if held[is]++; is != was && is != added {
				t.Fatalf("%s moved from %s to %s when %s was added", key, was, is, added)
			}
		}
		for _, name := range names {
			if share := float64(held[name]*n) / keys; share < 0.7 || share > 1.35 {
				t.Errorf("of %d servers, %s has %.2f times its share", n, name, share)
			}
		}
		old = now
	}
}

// The placement of keys must never change between releases.
func TestRingPlacementIsStable(t *testing.T) {
	r := ringOf(t, "a", "b", "c", "d")
	var got string
	for i := range 24 {
		got += r.For(strconv.Itoa(i))
	}
	if want := "cbcdbcdadcaadcbadcbbccbc"; got != want {
		t.Errorf("the keys are on %s, want %s", got, want)
	}
}

func TestRing(t *testing.T) {
	if _, err := NewRing(map[string]*DB{}); err == nil {
		t.Error("NewRing accepted an empty map")
	}
	r := ringOf(t, "a", "b", "c", "d")
	for i := range 100 {
		key := strconv.Itoa(i)
		if r.For("x{"+key+"}"+key) != r.For(key) || r.For("{"+key+"}") != r.For(key) {
			t.Errorf("the hash tag {%s} is not on the same server as %s", key, key)
		}
	}
	for _, key := range []string{"", "{", "{}", "}{", "{}a", "a{b"} {
		if r.For(key) == "" {
			t.Errorf("no server has %q", key)
		}
	}
	doubled := Each(r, func(name string) string { return name + name })
	keys, seen := []string{"1", "2", "3", "4", "5", "6", "7", "8"}, []string(nil)
	for server, part := range doubled.Split(keys) {
		for _, key := range part {
			if want := r.For(key); server != want+want {
				t.Errorf("Split put %s on %s, want the server for %s", key, server, want)
			}
		}
		seen = append(seen, part...)
	}
	if slices.Sort(seen); !slices.Equal(seen, keys) {
		t.Errorf("Split returned the keys %q, want %q", seen, keys)
	}
	for range doubled.Split(keys) {
		break
	}
}
