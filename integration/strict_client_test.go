package integration

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/integration/nodes"
)

// strictClient is a cluster client that behaves exactly like ioredis, to detect replies that only lenient clients understand. It takes the
// slot map from CLUSTER SLOTS on the first node that answers, and splits errors at spaces. It follows MOVED immediately and reloads the
// map, and follows ASK with ASKING. It waits 100 ms after TRYAGAIN, CLUSTERDOWN or a closed connection, and gives up after 16 attempts.
type strictClient struct {
	addrs []string // the addresses of all known nodes
	slots [keyspace.SlotCount]string
	conns map[string]*nodes.Conn
}

const (
	strictAttempts   = 16
	strictRetryDelay = 100 * time.Millisecond
	strictTimeout    = 10 * time.Second
)

func newStrictClient(t *testing.T, members []*nodes.Server) kvClient {
	t.Helper()
	r := &strictClient{addrs: addrsOf(members), conns: map[string]*nodes.Conn{}}
	t.Cleanup(func() {
		for _, c := range r.conns {
			_ = c.Close()
		}
	})
	return kvClient{
		name: "strict",
		set:  func(key, value string) error { _, err := r.do(key, "SET", key, value); return err },
		get:  func(key string) (string, error) { return r.do(key, "GET", key) },
	}
}

// sendTo sends commands to one node. It closes the connection on an error.
func (r *strictClient) sendTo(addr string, commands ...[]string) ([]nodes.Reply, error) {
	c := r.conns[addr]
	if c == nil {
		var err error
		if c, err = nodes.Dial(addr, strictTimeout); err != nil {
			return nil, err
		}
		r.conns[addr] = c
		// ioredis makes these checks before it considers a node ready.
		for _, ready := range [][2]string{{"INFO", "loading:0\r\n"}, {"CLUSTER INFO", "cluster_state:"}} {
			replies, err := c.Do(strictTimeout, strings.Fields(ready[0]))
			if err == nil && !strings.Contains(replies[0].Text, ready[1]) {
				err = fmt.Errorf("%w: %s returned %q", errWrongReply, ready[0], replies[0].Text)
			}
			if err != nil {
				r.disconnect(addr)
				return nil, err
			}
		}
	}
	replies, err := c.Do(strictTimeout, commands...)
	if err != nil {
		r.disconnect(addr)
	}
	return replies, err
}

func (r *strictClient) disconnect(addr string) {
	_ = r.conns[addr].Close()
	delete(r.conns, addr)
}

// refresh reloads the slot map from the first node that answers.
func (r *strictClient) refresh() error {
	var errs error
	for _, addr := range r.addrs {
		replies, err := r.sendTo(addr, []string{"CLUSTER", "SLOTS"})
		if err == nil && replies[0].IsError() {
			err = errors.New(replies[0].Text)
		}
		if err != nil {
			errs = errors.Join(errs, err)
			continue
		}
		for _, item := range replies[0].Elements {
			if err := r.addSlotRange(item); err != nil {
				return err
			}
		}
		return nil
	}
	return errs
}

// addSlotRange records one item of CLUSTER SLOTS: the first slot, the last slot, and the nodes, leader first.
func (r *strictClient) addSlotRange(item nodes.Reply) error {
	errMalformed := fmt.Errorf("%w: CLUSTER SLOTS has %+v", errWrongReply, item)
	if len(item.Elements) < 3 || len(item.Elements[2].Elements) < 2 {
		return errMalformed
	}
	from, err := strconv.Atoi(item.Elements[0].Text)
	if err != nil {
		return errMalformed
	}
	to, err := strconv.Atoi(item.Elements[1].Text)
	if err != nil || from > to || from < 0 || to >= len(r.slots) {
		return errMalformed
	}
	for i, n := range item.Elements[2:] {
		host, port := n.Elements[0].Text, n.Elements[1].Text
		if net.ParseIP(host) == nil || n.Elements[1].Kind != ':' {
			return errMalformed
		}
		if i > 0 {
			continue
		}
		for slot := from; slot <= to; slot++ {
			r.slots[slot] = net.JoinHostPort(host, port)
		}
	}
	return nil
}

func (r *strictClient) do(key string, args ...string) (string, error) {
	slot := keyspace.Slot([]byte(key))
	asking := ""
	var err error
	for range strictAttempts {
		at, commands := r.slots[slot], [][]string{args}
		if asking != "" {
			at, commands, asking = asking, [][]string{{"ASKING"}, args}, ""
		}
		if at == "" {
			if err = r.refresh(); errors.Is(err, errWrongReply) {
				return "", err
			}
			if err != nil {
				time.Sleep(strictRetryDelay)
			}
			continue
		}
		var replies []nodes.Reply
		if replies, err = r.sendTo(at, commands...); err != nil {
			if errors.Is(err, errWrongReply) {
				return "", err
			}
			time.Sleep(strictRetryDelay)
			if e := r.refresh(); errors.Is(e, errWrongReply) {
				return "", e
			}
			continue
		}
		reply := replies[len(replies)-1]
		if !reply.IsError() {
			return reply.Text, nil
		}
		err = errors.New(reply.Text)
		words := strings.Split(reply.Text, " ")
		switch words[0] {
		case "MOVED":
			if len(words) != 3 || words[1] != strconv.Itoa(int(slot)) {
				return "", fmt.Errorf("%w: %s", errWrongReply, reply.Text)
			}
			if e := r.refresh(); errors.Is(e, errWrongReply) {
				return "", e
			}
			r.slots[slot] = words[2]
		case "ASK":
			asking = words[2]
		case "TRYAGAIN", "CLUSTERDOWN":
			time.Sleep(strictRetryDelay)
		default:
			return "", err
		}
	}
	return "", fmt.Errorf("too many redirections: %w", err)
}
