package long

import (
	"flag"
	"strconv"
	"testing"
)

func TestSizesOfEachRun(t *testing.T) {
	setShort := func(short bool) {
		if err := flag.Set("test.short", strconv.FormatBool(short)); err != nil {
			t.Fatal(err)
		}
	}
	defer setShort(testing.Short())
	t.Setenv("LARDER_TEST_SIZE", "")
	for _, c := range []struct {
		short      bool
		all        string
		size       string
		runsCostly bool
	}{
		{true, "", "small", false},
		{false, "", "usual", true},
		{false, "1", "full", true},
		{true, "1", "full", true},
	} {
		setShort(c.short)
		t.Setenv("LARDER_TEST_ALL", c.all)
		size := Shrink(Or("full", "usual"), "small")
		skips := &skipRecorder{TB: t}
		Costly(skips, "is costly")
		if size != c.size || skips.skipped == c.runsCostly {
			t.Errorf("got the size %s and skipped=%t, want %+v", size, skips.skipped, c)
		}
	}
}

type skipRecorder struct {
	testing.TB
	skipped bool
}

func (r *skipRecorder) Skip(...any) { r.skipped = true }
