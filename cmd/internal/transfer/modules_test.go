package transfer

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
)

// TestModuleCommandsBecomeExplicit checks that module commands from a source are rewritten to state the source's configured defaults and
// to drop arguments that Redis ignores, so that they have the same effect on the target.
func TestModuleCommandsBecomeExplicit(t *testing.T) {
	changed := filterDefaults{
		"bf-error-rate": "0.001", "bf-initial-size": "500", "bf-expansion-factor": "4",
		"cf-initial-size": "100000", "cf-bucket-size": "4", "cf-max-iterations": "20", "cf-expansion-factor": "2",
	}
	for _, c := range []struct {
		defaults      filterDefaults
		command, want string
	}{
		{nil, "SET a.b c", "SET a.b c"},
		{stockFilterDefaults, "bf.add k x", "BF.INSERT k ITEMS x"},
		{changed, "BF.MADD k x y", "BF.INSERT k CAPACITY 500 ERROR 0.001 EXPANSION 4 ITEMS x y"},
		{changed, "BF.INSERT k cap 7 nonscale i items", "BF.INSERT k CAPACITY 7 ERROR 0.001 EXPANSION 4 NONSCALING ITEMS items"},
		{nil, "BF.INSERT k err 0.1 exp 3 ITEMS x", "BF.INSERT k ERROR 0.1 EXPANSION 3 ITEMS x"},
		{changed, "BF.INSERT k CAPACITY 7 NOCREATE ITEMS x", "BF.INSERT k NOCREATE ITEMS x"},
		{filterDefaults{"bf-expansion-factor": "0"}, "BF.INSERT k EXPANSION 2 ITEMS x", "BF.INSERT k EXPANSION 2 NONSCALING ITEMS x"},
		{nil, "BF.RESERVE k 0.01 10 NOSCALE", "BF.RESERVE k 0.01 10"},
		{changed, "BF.RESERVE k 0.01 10", "BF.RESERVE k 0.01 10 EXPANSION 4"},
		{changed, "BF.RESERVE k 0.01 10 EXPANSION 0 NONSCALING", "BF.RESERVE k 0.01 10 NONSCALING"},
		{changed, "CF.ADDNX k x", "CF.INSERTNX k CAPACITY 100000 BUCKETSIZE 4 EXPANSION 2 ITEMS x"},
		{nil, "CF.INSERT k c 64 item x", "CF.INSERT k CAPACITY 64 ITEMS x"},
		{changed, "CF.RESERVE k 64 COLOR red EXPANSION 8 EXPANSION 1", "CF.RESERVE k 64 BUCKETSIZE 4 EXPANSION 8"},
		{nil, "TOPK.INCRBY k x 5 y 200000 z 1", "TOPK.INCRBY k x 5"},
		{nil, "TOPK.INCRBY k x many", ""},
		{nil, "TDIGEST.MERGE d 2 a OVERRIDE now override COMPRESSION 5 COMPRESSION 6", "TDIGEST.MERGE d 2 a OVERRIDE COMPRESSION 5 OVERRIDE"},
		{nil, "JSON.SET k $ 1 FPHA FP16 FORMAT JSON NX FPHA FP32", "JSON.SET k $ 1 NX FPHA FP32"},
		{nil, "JSON.MERGE k $ {} FORMAT JSON", "JSON.MERGE k $ {}"},
		{nil, "JSON.ARRPOP k FORMAT EXPAND $.a 0", "JSON.ARRPOP k $.a 0"},
		{nil, "JSON.TOGGLE k $.a more", "JSON.TOGGLE k $.a"},
		{nil, "BF.INSERT k CAPACITY", "BF.INSERT k CAPACITY"},
	} {
		got := explicitModuleCommand(bytes.Fields([]byte(c.command)), func() filterDefaults { return c.defaults })
		if got := string(bytes.Join(got, []byte(" "))); got != c.want {
			t.Errorf("%s: got %q, want %q", c.command, got, c.want)
		}
	}
}

// TestFilterDefaultsComeFromTheSource checks that the importer reads the source's Bloom and cuckoo filter defaults with CONFIG GET,
// applies them to replicated commands, and warns where they differ from the target's.
func TestFilterDefaultsComeFromTheSource(t *testing.T) {
	m := startMock(t, func(string) string { return log("bf-error-rate 0.010000 cf-initial-size 100000 cf-expansion-factor 0") })
	defaults := readFilterDefaults(&Dialer{}, m.address)
	f := newFeedFromReader(strings.NewReader(log("BF.ADD b x", "CF.ADD c x")), 0, nil, 0, false)
	f.defaults = func() filterDefaults { return defaults }
	var s chunk
	for range 2 {
		if err := f.parseCommand(&s); err != nil {
			t.Fatal(err)
		}
	}
	if want := log("BF.INSERT b ITEMS x", "CF.INSERT c CAPACITY 100000 EXPANSION 0 ITEMS x"); string(s.bytes) != want {
		t.Errorf("got %q, want %q", s.bytes, want)
	}
	var settings Settings
	if settings.compareFilterDefaults(defaults); len(settings.Warnings) != 2 || !strings.HasPrefix(settings.Warnings[1], "cf-initial-size is 100000") {
		t.Errorf("got the warnings %q, want two", settings.Warnings)
	}
}

// TestImportsFailOnlyWhereTheSourceSucceeded checks that replaying module commands that also failed on the source, which Redis
// replicates regardless, is not an error. A command that loses items only on the target must fail the import.
func TestImportsFailOnlyWhereTheSourceSucceeded(t *testing.T) {
	keys, _, _, err := replayed(t, log("BF.RESERVE b 0.001 1 NONSCALING", "BF.ADD b x", "BF.ADD b y", "BF.MADD b x y", "BF.INSERT b ERROR 0.1 NOCREATE ITEMS x",
		"CMS.INITBYDIM s 10 1", "CMS.INCRBY s x 4294967295 x 1", "TOPK.RESERVE t 3", "TOPK.INCRBY t x 5 y 200000", "JSON.SET j $ {}", "JSON.MSET j $.a.b 1 new $ 1"))
	if err != nil || len(keys) != 5 {
		t.Errorf("got %d keys and %v, want 5", len(keys), err)
	}
	items := make([]string, 500)
	for i := range items {
		items[i] = fmt.Sprint(i)
	}
	if _, _, _, err := replayed(t, log("CF.INSERT c CAPACITY 4 ITEMS "+strings.Join(items, " "))); err == nil || !strings.Contains(err.Error(), "cf-initial-size") {
		t.Errorf("got %v for items that were lost", err)
	}
	lost := reply{list: []reply{{}, {refused: "ERR non scaling filter is full"}, {refused: "ERR problem inserting into filter"}}}
	if got, want := lost.divergence(), lost.list[2].refused; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
