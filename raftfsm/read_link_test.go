package raftfsm

import (
	"bufio"
	"net"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/larder-db/larder/raftfsm/reads"
)

// TestClosingLinkSendsTheMessagesBehindAnEcho closes a link while its reading goroutine is writing. If the return of a lease were
// lost, the leader's commits would wait until the lease has expired.
func TestClosingLinkSendsTheMessagesBehindAnEcho(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		follower, leader := net.Pipe()
		defer leader.Close()
		link := newReadLink(follower)
		go link.run(func(reads.Message) { link.answer(reads.Message{Kind: reads.Echo}) })
		probe := reads.Message{Kind: reads.Probe}
		_, err := leader.Write(probe.Append(nil))
		must(t, err)
		synctest.Wait()
		link.send(reads.Message{Kind: reads.Return})
		link.close()
		synctest.Wait()

		var got []reads.Kind
		for r := bufio.NewReader(leader); ; {
			m, err := reads.ReadMessage(r)
			if err != nil {
				break
			}
			got = append(got, m.Kind)
		}
		if want := []reads.Kind{reads.Echo, reads.Return}; !slices.Equal(got, want) {
			t.Errorf("the leader has received %v, want %v", got, want)
		}
	})
}
