package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// probePeriod is how often a service checks the readiness of its nodes.
const probePeriod = 250 * time.Millisecond

// service directs new connections to the ready nodes of a cluster, as a Kubernetes Service does. It carries no traffic itself.
type service struct {
	nodes       []*server
	healthPorts []int
	probing     sync.Mutex // keeps an older probe from overwriting the result of a newer one
	file        string     // lists the ready ports, for clients in other processes
	ready       atomic.Pointer[[]int]
	dials       atomic.Int64
	refused     atomic.Int64
}

// probe updates the list of ready nodes.
func (s *service) probe() {
	s.probing.Lock()
	defer s.probing.Unlock()
	client := http.Client{Timeout: time.Second}
	var ports []int
	for i, n := range s.nodes {
		if r, err := client.Get(fmt.Sprintf("http://127.0.0.1:%d/readyz", s.healthPorts[i])); err == nil {
			if _ = r.Body.Close(); r.StatusCode == http.StatusOK {
				ports = append(ports, n.port)
			}
		}
	}
	if len(ports) == 0 { // a probe has met an election; load balancers need several failures
		return
	}
	if before := s.ready.Swap(&ports); before == nil || !slices.Equal(*before, ports) {
		next := filepath.Join(filepath.Dir(s.file), "next")
		if os.WriteFile(next, []byte(strings.Trim(fmt.Sprint(ports), "[]")), 0o600) == nil { // a failure shows as refused connections
			_ = os.Rename(next, s.file)
		}
	}
}

// isReady reports whether the node gets new connections.
func (s *service) isReady(n *server) bool {
	ports := s.ready.Load()
	return ports != nil && slices.Contains(*ports, n.port)
}

// dial connects to the next ready node, whatever the address.
func (s *service) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	ports := s.ready.Load()
	if ports == nil {
		return nil, errors.New("no node is ready")
	}
	port := (*ports)[int(s.dials.Add(1))%len(*ports)]
	conn, err := new(net.Dialer).DialContext(ctx, network, net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	if err != nil {
		s.refused.Add(1)
	}
	return conn, err
}
