package session

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/servertest"
)

// bulksOf returns the bulk strings of a reply, which must not contain line breaks.
func bulksOf(reply string) (bulks []string) {
	lines := strings.Split(reply, "\r\n")
	for i, line := range lines {
		if strings.HasPrefix(line, "$") {
			bulks = append(bulks, lines[i+1])
		}
	}
	return bulks
}

// Scans take the keys from the front's tables: on the loop, in a view, from sparse slots, and from one slot with many segments.
func TestScansOfResidentKeysMatchModel(t *testing.T) {
	t.Parallel()
	c := start(t, "io-threads 1").dial()
	model := map[string]bool{}
	for _, size := range []int{1, 30, 6000} {
		set, del := []string{"MSET"}, []string{"DEL"}
		for i := range size {
			for _, key := range []string{fmt.Sprint("a:", i), fmt.Sprint("b:", i), fmt.Sprint("a:{tag}", i)} {
				set, model[key] = append(set, key, "v"), true
				if i%3 == 1 {
					del = append(del, key)
					delete(model, key)
				}
			}
		}
		c.Do(set...)
		c.Do(append(del, "none")...)
		for _, prefix := range []string{"", "a:", "a:{tag}1", "b:2", "c"} {
			want := slices.DeleteFunc(slices.Sorted(maps.Keys(model)), func(key string) bool { return !strings.HasPrefix(key, prefix) })
			if got := slices.Sorted(slices.Values(bulksOf(c.Do("KEYS", prefix+"*")))); !slices.Equal(got, want) {
				t.Errorf("KEYS %s* returned %d of %d keys, want %d", prefix, len(got), len(model), len(want))
			}
			for _, count := range []string{"37", "5000"} {
				var got []string
				for cursor, more := "0", true; more; more = cursor != "0" {
					page := bulksOf(c.Do("SCAN", cursor, "MATCH", prefix+"*", "COUNT", count))
					cursor, got = page[0], append(got, page[1:]...)
				}
				if slices.Sort(got); !slices.Equal(got, want) {
					t.Errorf("SCAN of %s* with COUNT %s returned %d of %d keys, want %d", prefix, count, len(got), len(model), len(want))
				}
			}
		}
	}
}

// KEYS in a batch alternates between the tables and the old versions of the keys that later writes have changed.
func TestCapturedKeysIgnoresLaterChanges(t *testing.T) {
	t.Parallel()
	x := startPipelineTest(t)
	set, del, add, want := []string{"MSET"}, "DEL", "MSET", []string{}
	for i := range 3000 {
		key := fmt.Sprint("k", i)
		set, want = append(set, key, "v"), append(want, key)
		if i%50 == 0 {
			del, add = del+" "+key, add+" "+key+"new v"
		}
	}
	x.client.Do(set...)
	if views := countViews(x.send([]string{"SET a 1", "KEYS k*", del, add})); views != 1 {
		t.Fatalf("the batch has %d views, want 1", views)
	}
	x.client.Want("+OK\r\n")
	got := bulksOf(x.client.Reply())
	slices.Sort(want)
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("KEYS returned %d keys, want the %d before the later writes", len(got), len(want))
	}
}

// Each change moves the members behind it, so a read through an outdated index would return the wrong one.
func TestIndexedDocumentReadsFollowChanges(t *testing.T) {
	t.Parallel()
	c := start(t, "io-threads 1").dial()
	for _, members := range []int{300, 5000} { // in one piece, and in several
		checkDocumentReads(c, members)
	}
}

func checkDocumentReads(c *servertest.Client, members int) {
	r := rand.New(rand.NewPCG(1, 2))
	model := make([]string, members)
	replace := func() {
		named := make([]string, members)
		for i := range model {
			model[i] = strconv.Quote(strings.Repeat("v", 100+r.IntN(40)))
			named[i] = fmt.Sprintf(`"m%d":%s`, i, model[i])
		}
		c.Do("JSON.SET", "doc", "$", `{"map":{`+strings.Join(named, ",")+`},"list":[`+strings.Join(model, ",")+"]}")
	}
	for round := range 12 {
		if round%4 < 2 {
			replace()
		} else {
			i := r.IntN(members / 10)
			model[i] = strconv.Quote(strings.Repeat("w", r.IntN(200)))
			c.Must(fmt.Sprintf("JSON.DEL doc $.map.m%d", i), ":1\r\n")
			c.Do("JSON.SET", "doc", fmt.Sprintf("$.map.m%d", i), model[i])
			c.Do("JSON.SET", "doc", fmt.Sprintf("$.list[%d]", i), model[i])
		}
		for range 20 {
			i := r.IntN(members)
			c.Must(fmt.Sprintf("JSON.GET doc $.map.m%d", i), servertest.Bulk("["+model[i]+"]"))
			c.Must(fmt.Sprintf("JSON.GET doc $.list[%d]", i), servertest.Bulk("["+model[i]+"]"))
			c.Must(fmt.Sprintf("JSON.GET doc $.map.x%d", i), servertest.Bulk("[]"))
		}
	}
}
