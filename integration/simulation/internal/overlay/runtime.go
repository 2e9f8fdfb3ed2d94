package main

import (
	"cmp"
	_ "embed"
	"fmt"
	"go/version"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
)

// knownRelease is the release of Go for which the edits are written. To move to another, adapt the edits that no longer
// match, and run make simulate, which starts with the tests of package replay.
const knownRelease = "go1.27"

var (
	//go:embed added/runtime.txt
	addedToRuntime string
	//go:embed added/maps.txt
	addedToMaps string
	//go:embed added/syscall.txt
	addedToSyscall string
)

// runtimeEdits connect the standard library to the added files. Any change of either rebuilds all packages, so decisions
// belong in package replay.
var runtimeEdits = []edit{
	// The turn.
	{"runtime/runtime2.go", "\tvalgrindStackID uintptr\n", "@simID, simRand uint64\n", 1},
	{"runtime/proc.go", "\tgoenvs()\n", "@simInit()\n", 1},
	{"runtime/proc.go", "\tnewg.trackingSeq = ", "simAdopt(newg);@", 1},
	{"runtime/proc.go", "func runqput(pp *p, gp *g, next bool) {", "@if gp.simID != 0 && gp != sim.current.ptr() { simReady(gp, next); return }", 1},
	{"runtime/proc.go", "bubble.decActive()\n\t}\n\n\tschedule()\n", "simParked(gp);@", 1},
	{"runtime/proc.go", "func goexit0(gp *g) {", "@if gp == sim.current.ptr() { simPassTurn() }", 1},
	{"runtime/proc.go", "func Gosched() {", "@if gp := getg(); gp.simID != 0 && gp.bubble != nil { mcall(simYield); return }", 1},
	{"runtime/mgc.go", "\t\tGosched()", "mcall(gosched_m)", 4},
	{"runtime/coro.go", "\tsetGNoWB(&mp.curg, gnext)", "@;if gnext.simID != 0 { sim.current.set(gnext) }", 1},
	{"runtime/synctest.go", "\tgp.bubble = bubble\n\tdefer func() {", "gp.bubble = bubble; simEnter(gp)\ndefer func() { simLeave(gp)", 1},
	{"sync/mutex.go", "func (m *Mutex) Lock() {", "var BeforeLock func();@if BeforeLock != nil { BeforeLock() }", 1},

	// Random choices.
	{"runtime/rand.go", "func rand() uint64 {", "@if Replay.On { return simRand() }", 1},
	{"runtime/rand.go", "mp.cheaprand = uint32(rand())", "mp.cheaprand = uint32(seed[0])", 1},
	{"runtime/rand.go", "mp.cheaprand64 = rand()", "mp.cheaprand64 = seed[1]", 1},
	{"internal/runtime/maps/runtime_alg.go", "bootstrapRand()", "(uint64(i+1) * 0x9e3779b97f4a7c15)", 2},
	{"runtime/select.go", "cheaprandn(uint32(norder + 1))", "simChoice() % uint32(norder+1)", 1},
	{"runtime/time.go", "t.rand = cheaprand()", "t.rand = simChoice()", 1},

	// Real time, addresses, and the visible effects of the garbage collector.
	{"runtime/time.go", "\treturn time_now()\n", "if Replay.On { return simEpoch, 0, nanotime() };@", 1},
	{"runtime/sema.go", "func internal_sync_nanotime() int64 {", "@if b := getg().bubble; Replay.On && b != nil { return b.now }", 1},
	{"runtime/mgc.go", "if poolcleanup != nil", "@ && !Replay.On", 1},
	{"runtime/mcleanup.go", "arg S) Cleanup {", "@if Replay.On { return Cleanup{} }", 1},
	{"runtime/chan.go", " *synctestBubble\n", "@simID uintptr\n", 1},
	{"runtime/chan.go", "c.bubble = b\n", "@if Replay.On { sim.channels++; c.simID = sim.channels }\n", 1},
	{"runtime/select.go", "func (c *hchan) sortkey() uintptr {", "@if c.simID != 0 { return c.simID }", 1},
	{"internal/runtime/maps/map.go", "typ.Hasher(", "simHash(typ, ", 5},
	{"internal/runtime/maps/runtime.go", "typ.Hasher(", "simHash(typ, ", 2},
	{"internal/runtime/maps/runtime_fast64.go", "if memHashAESImplemented && UseAeshash {", "if simIgnores(typ) { hash = m.seed } else @", 3},
	{"internal/runtime/maps/table.go", "typ.Hasher(", "simHash(typ, ", 4},
	{"internal/runtime/maps/table.go", "const maxTableCapacity = 1024", "@ * 8", 1},
	{"internal/runtime/maps/table.go", "func (t *table) split(typ *abi.MapType, m *Map) {", "@simCheckSplit(typ)", 1},

	// The machine and the process.
	{"runtime/debug.go", "func NumCPU() int {", "@if Replay.On { return 1 }", 1},
	{"runtime/metrics.go", "data.compute(&agg, &sample.value)", "@;if Replay.On { sample.value.simClear() }", 1},
	{"os/exec.go", "func Getpid() int {", "@if runtime.Replay.On { return 1 << 30 };", 1},
	{"os/executable_procfs.go", "func executable() (string, error) {", "@if runtime.Replay.On { return \"/proc/self/exe\", nil }", 1},
	{"syscall/syscall_linux.go", "func RawSyscall6(trap, a1, a2, a3, a4, a5, a6 uintptr) (r1, r2 uintptr, err Errno) {",
		"@if trap < uintptr(len(Replay.Disabled)) && Replay.Disabled[trap] { return ^uintptr(0), 0, ENOSYS }", 1},
	{"syscall/syscall_linux.go", "func Open(path string, mode int, perm uint32) (fd int, err error) {",
		"@if Replay.BeforeOpen != nil { if err := Replay.BeforeOpen(path, mode); err != nil { return -1, err } }", 1},
	{"syscall/zsyscall_linux_" + runtime.GOARCH + ".go", "sync(fd int) (err error) {", "@if Replay.Sync != nil { return Replay.Sync(fd) }", 2},
}

// addReplay adds the changes of the installed Go.
func (o overlay) addReplay() error {
	out, err := exec.Command(cmp.Or(os.Getenv("GO"), "go"), "env", "GOVERSION", "GOROOT").Output()
	if err != nil {
		return fmt.Errorf("go env: %w", err)
	}
	release, root, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	if version.Lang(release) != knownRelease || runtime.GOOS != "linux" {
		return fmt.Errorf("replay needs %s on linux, and this is %s on %s", knownRelease, release, runtime.GOOS)
	}
	src := filepath.Join(root, "src")
	for dir, text := range map[string]string{"runtime": addedToRuntime, "internal/runtime/maps": addedToMaps, "syscall": addedToSyscall} {
		o[filepath.Join(src, dir, "replay.go")] = text
	}
	for _, e := range runtimeEdits {
		if err := o.apply(src, e); err != nil {
			return fmt.Errorf("%s needs another edit: %w", release, err)
		}
	}
	return nil
}
