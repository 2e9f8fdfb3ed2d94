package keyspace

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const directoryFields = 3000

var directoryKey = []byte("hash")

func directoryField(i int) []byte { return fmt.Append(nil, "field", i) }

// directoryValue is long, so that few fields make a tree that gets a directory.
func directoryValue(i int) string { return fmt.Sprint(i, strings.Repeat("v", 250)) }

// fillHashWithDirectory creates the hash, reads it until it has a directory, and returns its fields.
func fillHashWithDirectory(h *testKeyspace) map[int]string {
	h.t.Helper()
	model := map[int]string{}
	h.write(func(tx *Tx) {
		hash := tx.Hash(0, directoryKey)
		for i := range directoryFields {
			model[i] = directoryValue(i)
			hash.Set(directoryField(i), []byte(model[i]))
		}
	})
	for i := 0; i < 2*directoryFields; i += Window {
		checkWindow(h, model, i%directoryFields)
	}
	if h.directories.Bytes() == 0 {
		h.t.Fatal("the hash has no directory")
	}
	return model
}

// checkWindow reads a window of fields like an event loop, and compares those that are not cold with the model.
func checkWindow(h *testKeyspace, model map[int]string, from int) (cold int) {
	h.t.Helper()
	h.RLock()
	defer h.RUnlock()
	var tx Tx
	tx.Begin(h.Keyspace, Reading, 0, h.now, 1)
	for range Window {
		tx.Expect(0, directoryKey)
	}
	tx.Approach()
	for i := from; i < from+Window; i++ {
		tx.Again(Reading, 0)
		got, ok := tx.Hash(0, directoryKey).Get(directoryField(i))
		switch want, exists := model[i]; {
		case tx.Err() != nil:
			h.t.Fatal(tx.Err())
		case tx.Cold():
			cold++
		case ok != exists || string(got) != want:
			h.t.Fatalf("field %d is %.20q, %v, want %.20q, %v", i, got, ok, want, exists)
		}
	}
	return cold
}

// Reads through a directory see the current fields while leaves are split, merged, checkpointed and dropped from memory.
func TestDirectoryReadsMatchModel(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	model := fillHashWithDirectory(h)
	r := rand.New(rand.NewPCG(3, 4))
	cold := 0
	for round := range 40 {
		if round%10 == 9 {
			h.checkpoint()
			h.budget.Store(1) // SetBudget would free the directory
			for h.Upkeep() {
			}
			h.budget.Store(0)
		}
		c, err := h.BeginCheckpoint()
		if err != nil {
			t.Fatal(err)
		}
		h.write(func(tx *Tx) {
			hash := tx.Hash(0, directoryKey)
			for range 200 {
				i := r.IntN(2 * directoryFields)
				if round/10%2 == 0 {
					model[i] = directoryValue(round)
					hash.Set(directoryField(i), []byte(model[i]))
				} else {
					delete(model, i)
					hash.Delete(directoryField(i))
				}
			}
		})
		for range 40 {
			cold += checkWindow(h, model, r.IntN(2*directoryFields))
		}
		c.Cancel()
	}
	if cold == 0 || h.directories.Bytes() == 0 {
		t.Errorf("%d cold reads and %d bytes of directories, want some of both", cold, h.directories.Bytes())
	}
}

// A script's read costs the same effort on an event loop as in Apply, although a plain read skips the pages.
func TestDirectoryDoesNotChangeEffortOfScripts(t *testing.T) {
	h := open(t, vfs.NewMem())
	defer h.close()
	fillHashWithDirectory(h)
	effort := func(mode Mode, called bool) (total int) {
		h.write(func(tx *Tx) {
			for i := range 100 {
				if tx.Again(mode, 0); called {
					tx.SetCalled()
				}
				tx.Hash(0, directoryKey).Get(directoryField(i))
			}
			total = tx.Effort()
		})
		return total
	}
	want := effort(Writing, true)
	if got := effort(Reading, true); got != want {
		t.Errorf("a script's reads cost %d on an event loop, want %d", got, want)
	}
	if got := effort(Reading, false); got >= want {
		t.Errorf("plain reads cost %d, want less than %d", got, want)
	}
}

func TestDirectoriesAreCountedAndFreed(t *testing.T) {
	for name, free := range map[string]func(h *testKeyspace){
		"delete":       func(h *testKeyspace) { h.del(string(directoryKey)) },
		"flush":        func(h *testKeyspace) { h.write(func(tx *Tx) { tx.Flush(0) }) },
		"reload":       reload,
		"lower budget": func(h *testKeyspace) { h.SetBudget(1000) },
		"flush with a feed": func(h *testKeyspace) {
			h.write(func(tx *Tx) {
				if _, err := tx.CreateFeed(FeedDefinition{Name: "feed", Prefixes: []string{""}, Classes: FeedClasses}); err != nil {
					h.t.Fatal(err)
				}
				tx.Flush(0)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := open(t, vfs.NewMem())
			defer h.close()
			fillHashWithDirectory(h)
			h.write(func(*Tx) {})
			if got, want := h.Used(), withSlack(h.front.Live())+h.directories.Bytes(); got != want {
				t.Errorf("%d bytes are used, want %d", got, want)
			}
			if free(h); h.directories.Bytes() != 0 {
				t.Errorf("%d bytes of directories remain, want 0", h.directories.Bytes())
			}
		})
	}
}
