package fieldsets

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/internal/tables"
	"github.com/larder-db/larder/internal/test/heapsize"
)

func words(line string) [][]byte { return bytes.Fields([]byte(line)) }

func TestExpand(t *testing.T) {
	var table Table
	var meter tables.Meter
	if table.Prepare([]byte("user"), words("name name"), &meter) == "" || table.Prepare([]byte("user"), words("name age"), &meter) != "" {
		t.Error("Prepare does not reject exactly the fieldset with a duplicate")
	}
	pairs, errText := table.Expand(words("HIMPORT SET k user ann 30"))
	if got := string(bytes.Join(pairs, []byte(" "))); got != "HIMPORT PAIRS k name ann age 30" {
		t.Errorf("got %q, %q", got, errText)
	}
	if _, errText := table.Expand(words("HIMPORT SET k user ann")); errText == "" {
		t.Error("a missing value was accepted")
	}
	if !table.Discard([]byte("user")) || table.Discard([]byte("user")) || meter.Bytes() != 0 {
		t.Errorf("Discard has not removed the fieldset once; %d bytes remain", meter.Bytes())
	}
	if _, errText := table.Expand(words("HIMPORT SET k user ann 30")); errText != command.NoFieldset {
		t.Errorf("a discarded fieldset returned %q", errText)
	}
}

func TestSizeIsLimited(t *testing.T) {
	var table Table
	var meter tables.Meter
	large := [][]byte{make([]byte, maxBytes/2)}
	for i, name := range []string{"a", "a", "b"} {
		if errText := table.Prepare([]byte(name), large, &meter); (errText == "") != (name == "a") {
			t.Errorf("fieldset %d: got %q, want room only to replace the first", i, errText)
		}
	}
	if n := table.Clear(); n != 1 || table.Size() != 0 || meter.Bytes() != 0 {
		t.Errorf("Clear has removed %d fieldsets and left %d bytes, want 1 and 0", n, meter.Bytes())
	}
}

func TestFieldsetMemoryMatchesTheHeap(t *testing.T) {
	var table Table
	var meter tables.Meter
	heapsize.Check(t, meter.Bytes, func() {
		for i := range 8000 {
			table.Prepare(fmt.Append(nil, "set", i), [][]byte{[]byte("name"), []byte("address")}, &meter)
		}
	}, func() { table.Clear() })
}
