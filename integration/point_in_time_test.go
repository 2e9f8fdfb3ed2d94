package integration

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

// Writes consecutive numbers while leaders are killed and the backup location is temporarily unreachable. A restore to any point in time
// must contain a prefix of the writes: all that were acknowledged by then, and none that had not started.
//
// With LARDER_KILLS=20, it writes 10 000 numbers, the location is unreachable for a minute, and 50 points in time are restored.
func TestPointInTimeRestoreAcrossFailovers(t *testing.T) {
	long.Test(t, "waits for failovers")
	t.Parallel()
	const writesPerRound, keys = 500, 300
	kills := envInt(t, "LARDER_KILLS", 4)
	random := rand.New(rand.NewPCG(uint64(envInt(t, "LARDER_SEED", 1)), 17))
	location := newUnreliableDir(t)
	members := startMembers(t, 3, failover, "--backup-to", location.path, "--backup-log-interval", "1")
	mustRunLarder(t, "backup", "now", "--addr", members[0].Addr(), "--to", location.path)
	type write struct{ start, ended time.Time }
	writes := []write{{}} // by number
	var reachable <-chan struct{}
	for round := range kills + 1 {
		if round == kills/2 {
			reachable = location.interruptFor(time.Duration(kills) * 3 * time.Second)
		}
		leader, others := awaitLeader(t, members)
		client, killed, killIndex := newClient(t, others[0]), make(chan struct{}), random.IntN(writesPerRound)
		for i := range writesPerRound {
			if i == killIndex && round < kills {
				go func() {
					leader.Kill()
					close(killed)
				}()
			}
			n := len(writes)
			w := write{start: time.Now()}
			eventually(t, fmt.Sprint("write ", n, " is accepted"), func() bool {
				return client.MSet(context.Background(), "n", n, fmt.Sprint("n:", n%keys), n).Err() == nil
			})
			w.ended = time.Now()
			writes = append(writes, w)
		}
		if round < kills {
			<-killed
			leader.Start()
			awaitSettled(t, others[0], 3)
		}
	}
	<-reachable
	eventually(t, "the whole log is archived", func() bool {
		leader, _ := awaitLeader(t, members)
		out := replyText(t, leader, "INFO", "persistence")
		return strings.Contains(out, "backup_log_behind_seconds:0\r\n") && strings.Contains(out, "backup_log_last_error:\r\n")
	})
	for range kills * 5 / 2 {
		first := writes[1].ended
		restoreTime := first.Add(time.Duration(random.Int64N(int64(writes[len(writes)-1].ended.Sub(first))))).Add(time.Millisecond)
		s := newMember(t, nil)
		mustRunLarder(t, "restore", location.path, "--dir", s.Dir, "--at", restoreTime.UTC().Format("2006-01-02 15:04:05.000"))
		s.Start()
		c := newClient(t, s)
		got, err := c.Get(context.Background(), "n").Int()
		if err != nil {
			t.Fatal(err)
		}
		// Entries have millisecond timestamps, and a new leader's clock may continue from the last timestamp in its log.
		const tolerance = 2 * time.Millisecond
		if got+1 < len(writes) && writes[got+1].ended.Before(restoreTime.Add(-tolerance)) || writes[got].start.After(restoreTime.Add(tolerance)) {
			t.Errorf("restored to %v: the newest write is %d, which started at %v; the next one was acknowledged at %v", restoreTime, got, writes[got].start, writes[min(got+1, len(writes)-1)].ended)
		}
		want := map[string]any{"n": fmt.Sprint(got)}
		for n := max(got-keys, 0) + 1; n <= got; n++ {
			want[fmt.Sprint("n:", n%keys)] = fmt.Sprint(n)
		}
		names := make([]string, 0, len(want))
		for name := range want {
			names = append(names, name)
		}
		values, err := c.MGet(context.Background(), names...).Result()
		if err != nil {
			t.Fatal(err)
		}
		for i, name := range names {
			if values[i] != want[name] {
				t.Fatalf("%s is %v, want %v after write %d", name, values[i], want[name], got)
			}
		}
		if size := c.DBSize(context.Background()).Val(); size != int64(len(want)) {
			t.Errorf("there are %d keys, want %d", size, len(want))
		}
		s.Kill()
	}
}

// unreliableDir is a directory that can be made unreachable. Nothing can be created at its path then.
type unreliableDir struct {
	t    *testing.T
	path string
}

func newUnreliableDir(t *testing.T) *unreliableDir {
	t.Helper()
	p := &unreliableDir{t, filepath.Join(t.TempDir(), "backups")}
	if err := os.Mkdir(p.path+".dir", 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(p.path+".file", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	p.setReachable(true)
	return p
}

// setReachable atomically points the path at the directory, or at a plain file.
func (p *unreliableDir) setReachable(reachable bool) {
	target := p.path + ".file"
	if reachable {
		target = p.path + ".dir"
	}
	if err := errors.Join(os.Symlink(target, p.path+".next"), os.Rename(p.path+".next", p.path)); err != nil {
		p.t.Error(err)
	}
}

// interruptFor makes the directory unreachable for d. The returned channel is closed when it is reachable again.
func (p *unreliableDir) interruptFor(d time.Duration) <-chan struct{} {
	reachable := make(chan struct{})
	p.setReachable(false)
	time.AfterFunc(d, func() {
		p.setReachable(true)
		close(reachable)
	})
	return reachable
}

// A restore point restores the data as of its creation. The error for an unknown restore point contains its name.
func TestRestoreToRestorePoint(t *testing.T) {
	t.Parallel()
	location := filepath.Join(t.TempDir(), "backups")
	s := newMember(t, nil, "--backup-to", location, "--backup-log-interval", "1")
	s.Start()
	mustRunLarder(t, "backup", "now", "--addr", s.Addr(), "--to", location)
	mustSet(t, s, "release", "old")
	if out := mustRunLarder(t, "backup", "mark", "before-deploy", "--addr", s.Addr()); !strings.Contains(out, "mark before-deploy: ") {
		t.Errorf("backup mark printed %q, want the restore point's name", out)
	}
	mustSet(t, s, "release", "new")
	mustSet(t, s, "later", "x")
	restored := newMember(t, nil)
	restore := []string{"restore", location, "--dir", restored.Dir, "--mark"}
	if out, err := runTool(larderProgram, append(restore, "before-lunch")...); err == nil || !strings.Contains(out, `"before-lunch": there is no such restore point`) {
		t.Errorf("an unknown restore point: got %v and %s, want an error with its name", err, out)
	}
	eventually(t, "the log is archived up to the restore point", func() bool {
		_, err := runTool(larderProgram, append(restore, "before-deploy", "--dry-run")...)
		return err == nil
	})
	if out := mustRunLarder(t, append(restore, "before-deploy")...); !strings.Contains(out, "before-deploy") {
		t.Errorf("restore printed %q, want the restore point's name", out)
	}
	restored.Start()
	wantValue(t, restored, "release", "old")
	if n := newClient(t, restored).DBSize(context.Background()).Val(); n != 1 {
		t.Errorf("there are %d keys, want 1", n)
	}
}
