package simulation

import (
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/sys/fsutil"
	"github.com/larder-db/larder/internal/test/damage"
)

func TestRemountedVolumeLosesNoWrite(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newRegion(t, 3, 1)
		r.start()
		leader := r.leader()
		leader.loseVolumeAfter(func() { r.on(leader, "SET", "key", "value") })
		r.start()
		r.expect("value", "GET", "key")
	})
}

// largestFile returns the largest file of the node's first shard that matches a pattern.
func (r *region) largestFile(n *Node, pattern string) (largest string) {
	size := int64(0)
	for _, path := range damage.Files(n.disk.files, filepath.Join(n.dataDir(), "shard-1"), pattern) {
		if info, err := n.disk.files.Stat(path); err == nil && info.Size() > size {
			largest, size = path, info.Size()
		}
	}
	if largest == "" {
		r.t.Fatalf("%s has no file %s", n.name(), pattern)
	}
	return largest
}

func TestScrubRepairsAfterEveryMediaError(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newFilledRegion(t, 3)
		r.expect("OK", "SET", "large", damageValue(100)+damageValue(101))
		check(t, awaitSameData(r.Members))
		n := r.Members[2]
		r.on(n, "SAVE")
		for i, cause := range fsutil.MediaErrors {
			n.disk.readError.Store(cause)
			machine{n}.FailReads([]string{r.largestFile(n, "*.val")})
			machine{n}.StartScrub()
			r.await("a repair after: "+cause.Error(), func() bool { return n.count("larder_repairs") > i })
			machine{n}.FailReads(nil)
			check(t, r.awaitIntact(time.Minute))
		}
	})
}

func TestScrubContinuesPastUnverifiableFiles(t *testing.T) {
	simulate(t, func(t *testing.T) {
		r := newFilledRegion(t, 1)
		n := r.Members[0]
		r.expect("OK", "SET", "large", damageValue(100)+damageValue(101))
		r.on(n, "SAVE")
		r.expect("OK", "SET", "logged", damageValue(102))
		segments := damage.Files(n.disk.files, filepath.Join(n.dataDir(), "log"), "*.log")
		unreachable := append(segments, r.largestFile(n, "MANIFEST-*"), r.largestFile(n, "*.sst"), r.largestFile(n, "*.val"))
		n.disk.readError.Store(syscall.ETIMEDOUT)
		machine{n}.FailReads(unreachable)
		if err := r.scrub(time.Now().Add(time.Minute)); err == nil || !strings.Contains(err.Error(), "cannot be verified") {
			t.Errorf("got %v, want files that cannot be verified", err)
		}
		for field, want := range map[string]string{
			"larder_scrub_unverified_files": strconv.Itoa(len(unreachable)),
			"larder_scrub_damaged_files":    "0",
			"larder_scrub_in_progress":      "0",
			"larder_damaged_replicas":       "0",
		} {
			if got := n.info(field); got != want {
				t.Errorf("%s is %s, want %s", field, got, want)
			}
		}
		machine{n}.FailReads(nil)
		check(t, r.scrub(time.Now().Add(time.Minute)))
	})
}
