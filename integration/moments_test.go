package integration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/internal/test/long"
)

// TestMomentsOfLostLeaders writes numbers one after the other, while leaders are killed and the place for the log is away for a time. At
// any moment there is exactly what the writes up to one of them have made: all that were acknowledged by then, and none that was not
// begun yet.
//
// With LARDER_KILLS=20 it writes 10 000 numbers, the place is away for a minute, and 50 moments are restored.
func TestMomentsOfLostLeaders(t *testing.T) {
	long.Test(t, "kills or stops leaders and waits for their successors in real time")
	t.Parallel()
	const between, keys = 500, 300
	kills := fromEnvironment(t, "LARDER_KILLS", 4)
	random := rand.New(rand.NewPCG(uint64(fromEnvironment(t, "LARDER_SEED", 1)), 17))
	place := newComingAndGoing(t)
	members := startMembers(t, 3, failover, "--backup-to", place.path, "--backup-log-interval", "1")
	larderSays(t, "backup", "now", "--addr", members[0].addr(), "--to", place.path)
	type write struct{ begun, ended time.Time }
	writes := []write{{}} // by number
	var returned <-chan struct{}
	for round := range kills + 1 {
		if round == kills/2 {
			returned = place.leave(time.Duration(kills) * 3 * time.Second)
		}
		leader, others := leaderOf(t, members)
		client, killed, dies := clientOf(t, others[0]), make(chan struct{}), random.IntN(between)
		for i := range between {
			if i == dies && round < kills {
				go func() {
					leader.kill()
					close(killed)
				}()
			}
			n := len(writes)
			w := write{begun: time.Now()}
			eventually(t, fmt.Sprint("write ", n, " is taken"), func() bool {
				return client.MSet(context.Background(), "n", n, fmt.Sprint("n:", n%keys), n).Err() == nil
			})
			w.ended = time.Now()
			writes = append(writes, w)
		}
		if round < kills {
			<-killed
			leader.restart()
			settle(t, others[0], 3)
		}
	}
	<-returned
	eventually(t, "all of the log is stored", func() bool {
		leader, _ := leaderOf(t, members)
		said := asked(t, leader, "INFO", "persistence")
		return strings.Contains(said, "backup_log_behind_seconds:0\r\n") && strings.Contains(said, "backup_log_last_error:\r\n")
	})
	for range kills * 5 / 2 {
		first := writes[1].ended
		moment := first.Add(time.Duration(random.Int64N(int64(writes[len(writes)-1].ended.Sub(first))))).Add(time.Millisecond)
		s := newMember(t, nil)
		larderSays(t, "restore", place.path, "--dir", s.dir, "--at", moment.UTC().Format("2006-01-02 15:04:05.000"))
		s.start()
		c := clientOf(t, s)
		got, err := c.Get(context.Background(), "n").Int()
		if err != nil {
			t.Fatal(err)
		}
		// Entries are stamped in milliseconds, and a new leader's clock may go on from a stamp that it knows.
		const exact = 2 * time.Millisecond
		if got+1 < len(writes) && writes[got+1].ended.Before(moment.Add(-exact)) || writes[got].begun.After(moment.Add(exact)) {
			t.Errorf("at %v write %d is the newest, which was begun at %v; the next one was acknowledged at %v", moment, got, writes[got].begun, writes[min(got+1, len(writes)-1)].ended)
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
				t.Fatalf("%s is %v where %d is the newest", name, values[i], got)
			}
		}
		if size := c.DBSize(context.Background()).Val(); size != int64(len(want)) {
			t.Errorf("there are %d keys instead of %d", size, len(want))
		}
		s.kill()
	}
}

// larderSays runs a command that has to work.
func larderSays(t *testing.T, args ...string) string {
	t.Helper()
	out, err := runTool(t, nil, larderProgram, args...)
	if err != nil {
		t.Fatalf("larder %v: %v\n%s", args, err, out)
	}
	return out
}

// comingAndGoing is a folder that can be away. Nothing can be made in its place then.
type comingAndGoing struct {
	t    *testing.T
	path string
}

func newComingAndGoing(t *testing.T) *comingAndGoing {
	t.Helper()
	p := &comingAndGoing{t, filepath.Join(t.TempDir(), "place")}
	if err := os.Mkdir(p.path+".there", 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(p.path+".away", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	p.is(".there")
	return p
}

// is has the path lead to something else, from one moment to the next.
func (p *comingAndGoing) is(what string) {
	if err := os.Symlink(p.path+what, p.path+".next"); err != nil {
		p.t.Error(err)
	}
	if err := os.Rename(p.path+".next", p.path); err != nil {
		p.t.Error(err)
	}
}

// leave has the folder be away for a time. The channel is closed when it is there again.
func (p *comingAndGoing) leave(d time.Duration) <-chan struct{} {
	returned := make(chan struct{})
	p.is(".away")
	time.AfterFunc(d, func() {
		p.is(".there")
		close(returned)
	})
	return returned
}

// TestMarkIsRestored: what was there when a mark was made is there again, and a mark that nobody made is named.
func TestMarkIsRestored(t *testing.T) {
	t.Parallel()
	place := filepath.Join(t.TempDir(), "place")
	s := newMember(t, nil, "--backup-to", place, "--backup-log-interval", "1")
	s.start()
	larderSays(t, "backup", "now", "--addr", s.addr(), "--to", place)
	tell(t, s, "release", "old")
	if out := larderSays(t, "backup", "mark", "before-deploy", "--addr", s.addr()); !strings.Contains(out, "mark before-deploy: ") {
		t.Error(out)
	}
	tell(t, s, "release", "new")
	tell(t, s, "later", "x")
	restored := newMember(t, nil)
	restore := []string{"restore", place, "--dir", restored.dir, "--mark"}
	if out, err := runTool(t, nil, larderProgram, append(restore, "before-lunch")...); err == nil || !strings.Contains(out, `"before-lunch": there is no such restore point`) {
		t.Errorf("%v: %s", err, out)
	}
	eventually(t, "the log is stored up to the mark", func() bool {
		_, err := runTool(t, nil, larderProgram, append(restore, "before-deploy", "--dry-run")...)
		return err == nil
	})
	if out := larderSays(t, append(restore, "before-deploy")...); !strings.Contains(out, "before-deploy") {
		t.Error(out)
	}
	restored.start()
	knows(t, restored, "release", "old")
	if n := clientOf(t, restored).DBSize(context.Background()).Val(); n != 1 {
		t.Errorf("there are %d keys", n)
	}
}
