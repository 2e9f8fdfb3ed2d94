package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/servertest"
)

// hotSession returns the fields that HOTKEYS GET reports for a tracking session.
func hotSession(t *testing.T, c *servertest.Client) map[string]any {
	t.Helper()
	list, ok := parse(t, c.Do("HOTKEYS", "GET")).([]any)
	if !ok || len(list) != 1 {
		t.Fatalf("HOTKEYS GET returns %v", list)
	}
	return dictionary(list[0])
}

// TestHotKeysSession checks that HOTKEYS START, STOP, GET and RESET behave as documented for Redis 8.6, and count the
// bytes of each key exactly.
func TestHotKeysSession(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Must("HOTKEYS STOP", "$-1\r\n")
	c.Must("HOTKEYS START METRICS 2 CPU NET COUNT 3", "+OK\r\n")
	c.Must("HOTKEYS START METRICS 1 CPU", "-ERR hotkey tracking session already in progress\r\n")
	c.Must("HOTKEYS RESET", "-ERR hotkey tracking session in progress, stop tracking first\r\n")
	c.Must("SET big "+strings.Repeat("v", 3000), "+OK\r\n")
	for range 20 {
		c.Must("SET a 1", "+OK\r\n")
		c.Must("GET a", "$1\r\n1\r\n")
		c.Must("MGET b c", "*2\r\n$-1\r\n$-1\r\n")
	}
	c.Must("MULTI", "+OK\r\n")
	c.Must("GET big", "+QUEUED\r\n")
	c.Do("EXEC")
	if got := hotSession(t, c); got["tracking-active"] != 1 {
		t.Errorf("the session is not active: %v", got)
	}
	c.Must("HOTKEYS STOP", "+OK\r\n")
	c.Must("GET later", "$-1\r\n")
	got := hotSession(t, c)
	var names []string
	for name := range got {
		names = append(names, name)
	}
	slices.Sort(names)
	if want := "all-commands-all-slots-us by-cpu-time-us by-net-bytes collection-duration-ms collection-start-time-unix-ms " +
		"net-bytes-all-commands-all-slots sample-ratio selected-slots total-cpu-time-sys-ms total-cpu-time-user-ms total-net-bytes tracking-active"; strings.Join(names, " ") != want {
		t.Errorf("the fields are %v", names)
	}
	// SET a has a request of 27 bytes and a reply of 5; GET a has 20 and 7.
	if want := fmt.Sprint([]any{"big", 3031 + 5 + 22 + 3009, "a", 20 * (27 + 5 + 20 + 7)}); !strings.HasPrefix(fmt.Sprint(got["by-net-bytes"]), want[:len(want)-1]) {
		t.Errorf("by-net-bytes is %v, want %s", got["by-net-bytes"], want)
	}
	if list, _ := got["by-cpu-time-us"].([]any); len(list) != 6 || slices.Contains(list, any("later")) {
		t.Errorf("by-cpu-time-us is %v", list)
	}
	if fmt.Sprintf("%v %v %v", got["selected-slots"], got["tracking-active"], got["sample-ratio"]) != "[[0 16383]] 0 1" || got["total-net-bytes"] != got["net-bytes-all-commands-all-slots"] {
		t.Errorf("HOTKEYS GET returned %v", got)
	}
	c.Must("HOTKEYS RESET", "+OK\r\n")
	c.Must("HOTKEYS GET", "*0\r\n")
	c.Must("HOTKEYS START METRICS 1 NET DURATION 1 SAMPLE 7", "+OK\r\n")
	servertest.Eventually(t, "the end of the session", func() bool { return hotSession(t, c)["tracking-active"] == 0 })
	got = hotSession(t, c)
	if _, cpu := got["by-cpu-time-us"]; cpu || got["sample-ratio"] != 7 || got["collection-duration-ms"] != 1000 {
		t.Errorf("HOTKEYS GET returned %v", got)
	}
}

// TestHotKeysStartValidatesArguments checks that HOTKEYS START rejects invalid options with the errors of Redis 8.6.
func TestHotKeysStartValidatesArguments(t *testing.T) {
	t.Parallel()
	alone, clustered := start(t).dial(), start(t, "cluster-enabled yes", "admin-port -1").dial()
	for options, want := range map[string]string{
		"":                             "METRICS parameter is required",
		"METRICS":                      "METRICS parameter is required",
		"COUNT 3":                      "METRICS parameter is required",
		"METRICS 0":                    "METRICS count must be > 0 and <= 2",
		"METRICS 3 CPU NET":            "METRICS count must be > 0 and <= 2",
		"METRICS x CPU":                "METRICS count must be > 0 and <= 2",
		"METRICS 2 CPU":                "METRICS count does not match number of metric types provided",
		"METRICS 2 CPU CPU":            "METRICS CPU defined more than once!",
		"METRICS 2 NET NET":            "METRICS NET defined more than once!",
		"METRICS 1 GPU":                "METRICS no valid metrics passed. Supported: CPU|NET",
		"METRICS 1 CPU NET":            "syntax error",
		"METRICS 1 CPU COUNT":          "syntax error",
		"METRICS 1 CPU COUNT 0":        "COUNT must be between 1 and 64",
		"METRICS 1 CPU COUNT 65":       "COUNT must be between 1 and 64",
		"METRICS 1 CPU DURATION -1":    "DURATION must be between 0 and 1000000",
		"METRICS 1 CPU SAMPLE 0":       "SAMPLE ratio must be positive",
		"METRICS 1 CPU SAMPLE 1 X 1 2": "syntax error",
	} {
		for _, c := range []*servertest.Client{alone, clustered} {
			c.Must("HOTKEYS START "+options, "-ERR "+want+"\r\n")
		}
	}
	alone.Must("HOTKEYS START METRICS 1 CPU SLOTS 1 0", "-ERR SLOTS parameter cannot be used in non-cluster mode\r\n")
	alone.Must("HOTKEYS START METRICS 2 GPU CPU", "+OK\r\n")
	for options, want := range map[string]string{
		"0":               "SLOTS count must be between 1 and 16384",
		"16385 0":         "SLOTS count must be between 1 and 16384",
		"2 0":             "not enough slot numbers provided",
		"2 0 0":           "duplicate slot number",
		"1 0 SLOTS 1 5":   "SLOTS parameter already specified",
		"1 -1":            "Invalid or out of range slot",
		"1 16384":         "Invalid or out of range slot",
		"1 abc":           "Invalid or out of range slot",
		"1 0 COUNT 3 X":   "syntax error",
		"1 0 1 COUNT 3":   "syntax error",
		"1 0 SAMPLE none": "SAMPLE ratio must be positive",
	} {
		clustered.Must("HOTKEYS START METRICS 1 CPU SLOTS "+options, "-ERR "+want+"\r\n")
	}
}

// TestHotKeysOfSlots checks that HOTKEYS START with SLOTS and SAMPLE tracks only a sample of the commands on the selected slots.
func TestHotKeysOfSlots(t *testing.T) {
	t.Parallel()
	c := start(t, "cluster-enabled yes", "admin-port -1").dial()
	slot := strings.Trim(c.Do("CLUSTER", "KEYSLOT", "a"), ":\r\n")
	c.Must("HOTKEYS START METRICS 1 NET SAMPLE 2 SLOTS 4 2 1 "+slot+" 5", "+OK\r\n")
	for range 1000 {
		c.Must("GET a", "$-1\r\n")
		c.Must("GET b", "$-1\r\n")
	}
	c.Must("HOTKEYS STOP", "+OK\r\n")
	got := hotSession(t, c)
	list, _ := got["by-net-bytes"].([]any)
	if len(list) != 2 || list[0] != "a" || fmt.Sprint(got["selected-slots"]) != "[[1 2] [5] ["+slot+"]]" {
		t.Fatalf("HOTKEYS GET returned %v", got)
	}
	number := func(name string) int { return got[name].(int) }
	all, chosen, sampled := number("net-bytes-all-commands-all-slots"), number("net-bytes-all-commands-selected-slots"), number("net-bytes-sampled-commands-selected-slots")
	if twice := 2 * sampled; all != 2000*25 || chosen != 1000*25 || sampled < 300*25 || sampled > 700*25 || list[1] != twice || got["total-net-bytes"] != twice {
		t.Errorf("of %d bytes, %d are in the selected slots, and %d are sampled: %v", all, chosen, sampled, got)
	}
	if all, chosen, sampled := number("all-commands-all-slots-us"), number("all-commands-selected-slots-us"), number("sampled-commands-selected-slots-us"); all < chosen || chosen < sampled {
		t.Errorf("of %d µs, %d are in the selected slots, and %d are sampled", all, chosen, sampled)
	}
}

// TestHotKeysWindows checks continuous hot key tracking as documented for Valkey 9.2: HOTKEYS GET returns the most used keys of the last
// time window, per database, and needs permission.
func TestHotKeysWindows(t *testing.T) {
	long.Costly(t, "takes over half a second of CPU time at its smallest size")
	t.Parallel()
	ts := start(t, "io-threads 2")
	c, other := ts.dial(), ts.dial()
	c.Must("HOTKEYS GET", "*0\r\n")
	c.Must("HOTKEYS RESET", "+OK\r\n")
	c.Must("CONFIG SET hotkeys-top-k 2 hotkeys-sampling-percentage 100 hotkeys-window-seconds 1", "+OK\r\n")
	other.Must("SELECT 3", "+OK\r\n")
	busy := servertest.Pipeline(strings.Repeat("GET hot\n", 100) + strings.Repeat("DEL warm\n", 50) + strings.Repeat("EXISTS cold\n", 5) + strings.Repeat("OBJECT ENCODING seen\n", 200))
	var list []any
	servertest.Eventually(t, "a window in which the same key was hot in both databases", func() bool {
		for _, client := range []*servertest.Client{c, other} {
			client.Send(busy)
			for range 355 {
				client.Reply()
			}
		}
		list, _ = parse(t, c.Do("HOTKEYS", "GET")).([]any)
		for _, x := range list { // a window that ends in the middle of a round may list other keys
			if k := dictionary(x); len(k) != 3 || k["key"] != "hot" || k["qps"] == 0 {
				return false
			}
		}
		f := infoFields(c.Do("INFO", "hotkeys"))
		return len(list) == 2 && dictionary(list[0])["db"] != dictionary(list[1])["db"] &&
			f["hotkeys_last_window_samples"] != "0" && f["hotkeys_last_window_duration_ms"] != "0"
	})
	c.Must("HOTKEYS RESET", "+OK\r\n")
	c.Must("HOTKEYS GET", "*0\r\n")
	c.Must("CONFIG SET hotkeys-top-k 0", "+OK\r\n")
	c.Must("HOTKEYS GET", "*0\r\n")
	c.Must("CONFIG SET hotkeys-top-k 1001", "-ERR CONFIG SET failed (possibly related to argument 'hotkeys-top-k') - argument must be between 0 and 1000 inclusive\r\n")
	c.Must("ACL SETUSER bob on nopass ~* +@all -@dangerous", "+OK\r\n")
	c.Must("AUTH bob x", "+OK\r\n")
	c.Must("HOTKEYS GET", noCommandFor("bob", "hotkeys|get"))
}

// TestHotKeysOfReadsBehindWrites checks that hot key tracking counts reads that are pipelined after a write in flight, which take a
// separate execution path.
func TestHotKeysOfReadsBehindWrites(t *testing.T) {
	t.Parallel()
	c := start(t).dial()
	c.Must("HOTKEYS START METRICS 1 NET", "+OK\r\n")
	const rounds = 200
	for range rounds {
		c.Send(servertest.Line("SET a 1"))
		c.Send(servertest.Line("GET a"))
		c.Want("+OK\r\n")
		c.Want("$1\r\n1\r\n")
	}
	c.Must("HOTKEYS STOP", "+OK\r\n")
	if got := fmt.Sprint(hotSession(t, c)["by-net-bytes"]); got != fmt.Sprint([]any{"a", rounds * (27 + 5 + 20 + 7)}) {
		t.Errorf("the bytes are %s", got)
	}
}
