package raftfsm

import (
	"bufio"
	"bytes"
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func pipelinedRequests() []*raft.AppendEntriesRequest {
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("here"), Addr: []byte("here:1")}
	return []*raft.AppendEntriesRequest{
		{RPCHeader: header, Term: 7, PrevLogEntry: 300, PrevLogTerm: 6, LeaderCommitIndex: 299, Entries: []*raft.Log{
			{Index: 301, Term: 6, Type: raft.LogCommand, Data: []byte("small"), AppendedAt: time.Unix(1_800_000_000, 123)},
			{Index: 302, Term: 7, Type: raft.LogNoop, Extensions: []byte("extensions")},
			{Index: 303, Term: 7, Type: raft.LogConfiguration, Data: bytes.Repeat([]byte("large"), pipelineBufferSize)},
		}},
		{RPCHeader: header, Term: 7, PrevLogEntry: 303, PrevLogTerm: 7, LeaderCommitIndex: 303},
	}
}

// TestPipelineCarriesRequestsResponsesAndErrors also covers a replica of 0.14.0, which has only the library's transport.
func TestPipelineCarriesRequestsResponsesAndErrors(t *testing.T) {
	for _, hasService := range []bool{true, false} {
		here, there := endpoint(t, "here"), endpoint(t, "there")
		at := raft.ServerAddress(there.Addr().String())
		leader := NewNetwork(NetworkOptions{Endpoint: here, Group: 3, Timeout: testTimeout})
		defer leader.Close()
		follower := NewNetwork(NetworkOptions{Endpoint: there, Group: 3, Address: at})
		defer follower.Close()
		if !hasService {
			must(t, follower.pipelines.Close())
		}
		p, err := leader.AppendEntriesPipeline("there", at)
		must(t, err)
		defer p.Close()
		if _, isOwn := p.(*connPipeline); isOwn != hasService {
			t.Fatalf("got a %T", p)
		}

		answers := []raft.RPCResponse{
			{Response: &raft.AppendEntriesResponse{Term: 7, LastLog: 300, Success: true, NoRetryBackoff: true}},
			{Response: &raft.AppendEntriesResponse{Term: 8}, Error: errQueueFull},
		}
		for i, q := range pipelinedRequests() {
			go func() { _, _ = p.AppendEntries(q, new(raft.AppendEntriesResponse)) }() // the future reports an error
			rpc := <-follower.Consumer()
			if hasService && !reflect.DeepEqual(rpc.Command, q) {
				t.Errorf("request %d has changed", i)
			}
			rpc.Respond(answers[i].Response, answers[i].Error)
			f := <-p.Consumer()
			if err, want := f.Error(), answers[i].Error; (err == nil) != (want == nil) || err != nil && err.Error() != want.Error() {
				t.Errorf("request %d: got the error %v, want %v", i, err, want)
			}
			if !reflect.DeepEqual(f.Response(), answers[i].Response) || f.Request() != q {
				t.Errorf("request %d: got %+v, want %+v", i, f.Response(), answers[i].Response)
			}
		}
	}
}

func TestPipelineFailsWithItsFollower(t *testing.T) {
	here, there := endpoint(t, "here"), endpoint(t, "there")
	leader := NewNetwork(NetworkOptions{Endpoint: here, Group: 3, Timeout: testTimeout})
	defer leader.Close()
	follower := NewNetwork(NetworkOptions{Endpoint: there, Group: 3})
	p, err := leader.AppendEntriesPipeline("there", raft.ServerAddress(there.Addr().String()))
	must(t, err)
	defer p.Close()
	f, err := p.AppendEntries(pipelinedRequests()[1], new(raft.AppendEntriesResponse))
	must(t, err)
	<-follower.Consumer()
	if !follower.isConnected("here") {
		t.Error("the pipeline does not count as a connection of the leader")
	}
	must(t, follower.Close())
	if f.Error() == nil || f.Response().Success {
		t.Errorf("got %v and %+v", f.Error(), f.Response())
	}
}

func TestPipelineDecoderRejectsIncompleteAndOversizedRequests(t *testing.T) {
	decode := func(b []byte) error {
		_, err := (&pipelineDecoder{r: bufio.NewReader(bytes.NewReader(b))}).readRequest()
		return err
	}
	var encoded bytes.Buffer
	q := pipelinedRequests()[0]
	q.Entries = q.Entries[:2]
	must(t, (&pipelineEncoder{w: bufio.NewWriter(&encoded)}).writeRequest(q))
	must(t, decode(encoded.Bytes()))
	for n := range encoded.Len() {
		if decode(encoded.Bytes()[:n]) == nil {
			t.Errorf("%d of %d bytes were accepted", n, encoded.Len())
		}
	}
	for name, numbers := range map[string][]uint64{
		"ID":      {3, maxPipelinedText + 1},
		"entries": {3, 0, 0, 7, 1, 7, 1, maxPipelinedEntries + 1},
		"type":    {3, 0, 0, 7, 1, 7, 1, 1, 7, 200},
		"data":    {3, 0, 0, 7, 1, 7, 1, 1, 7, 0, 0, 0, 1 << 40},
	} {
		encoded.Reset()
		e := pipelineEncoder{w: bufio.NewWriter(&encoded)}
		e.numbers(numbers...)
		must(t, e.w.Flush())
		if err := decode(encoded.Bytes()); !errors.Is(err, errMalformedPipeline) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
