package raftfsm

import (
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func withAddr(addr string) raft.RPCHeader { return raft.RPCHeader{Addr: []byte(addr)} }

// TestCodecKeepsTheBytesOfRelease090 encodes and decodes each borrowed field. The literals are what release 0.9.0 sends.
func TestCodecKeepsTheBytesOfRelease090(t *testing.T) {
	const term258 = "\x00t\x00\x00\x00\x00\x00\x00\x01\x02"
	var (
		heartbeat  = &raft.AppendEntriesRequest{RPCHeader: withAddr("\x00p\x00\x00\x00\x00\x00\x00\x01\x02\x00\x00\x00\x00\x00\x00\x00\xffh:1"), Term: 3}
		promise    = &raft.AppendEntriesResponse{RPCHeader: withAddr("\x00l\x00\x00\x00\x00\x17\xd7\x84\x00"), Success: true}
		shortage   = &raft.AppendEntriesResponse{Success: true, NoRetryBackoff: true}
		rejection  = &raft.AppendEntriesResponse{NoRetryBackoff: true}
		timeoutNow = &raft.TimeoutNowRequest{RPCHeader: withAddr(term258)}
		//lint:ignore SA1019 The unused field carries the released term.
		release = &raft.RequestVoteRequest{RPCHeader: withAddr("h:1"), Candidate: []byte(term258)}
		vote    = &raft.RequestVoteResponse{RPCHeader: withAddr("\x00d"), Granted: true}
	)
	check := func(what string, got, want any) {
		t.Helper()
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, want %+v", what, got, want)
		}
	}
	both := func(v any, ok bool) []any { return []any{v, ok} }
	plain := &raft.AppendEntriesRequest{RPCHeader: withAddr("h:1"), Term: 3}
	success := &raft.AppendEntriesResponse{Success: true}

	check("withProgress", withProgress(plain, leaderProgress{258, 255}), heartbeat)
	promised, short, rejected := *success, *success, raft.AppendEntriesResponse{}
	setPromise(&promised, 400*time.Millisecond)
	check("setPromise", &promised, promise)
	setSpaceShortage(&short)
	check("setSpaceShortage", &short, shortage)
	setSpaceShortage(&rejected)
	check("setSpaceShortage of a rejection", rejected, raft.AppendEntriesResponse{})
	check("withSenderTerm", withSenderTerm(&raft.TimeoutNowRequest{}, 258), timeoutNow)
	check("withReleasedTerm", withReleasedTerm(&raft.RequestVoteRequest{RPCHeader: withAddr("h:1")}, 258), release)
	var suspect raft.RPCHeader
	setSuspect(&suspect, true)
	check("setSuspect", suspect, vote.RPCHeader)

	check("cutProgress", both(cutProgress(heartbeat)), both(leaderProgress{258, 255}, true))
	check("the heartbeat after cutProgress", heartbeat, plain)
	check("promiseOf", promiseOf(promise), 400*time.Millisecond)
	check("reportsSpaceShortage", reportsSpaceShortage(shortage), true)
	check("senderTermOf", both(senderTermOf(timeoutNow)), both(uint64(258), true))
	check("releasedTermOf", both(releasedTermOf(release)), both(uint64(258), true))
	check("isSuspect", isSuspect(vote.RPCHeader), true)

	check("cutProgress of an address", both(cutProgress(plain)), both(leaderProgress{}, false))
	check("cutProgress of too few bytes", both(cutProgress(&raft.AppendEntriesRequest{RPCHeader: withAddr("\x00p12345678")})), both(leaderProgress{}, false))
	check("promiseOf without one", promiseOf(success), time.Duration(0))
	check("promiseOf a negative duration", promiseOf(&raft.AppendEntriesResponse{RPCHeader: withAddr("\x00l\xff1234567")}), time.Duration(0))
	check("reportsSpaceShortage of a rejection", reportsSpaceShortage(rejection), false)
	check("isSuspect of an address", isSuspect(plain.RPCHeader), false)
}
