package main

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// balancer is a TCP proxy that sends new connections to one of two nodes. A connection lasts until either end closes it.
type balancer struct {
	listener   net.Listener
	nodes      [2]string
	swaps      atomic.Int64
	cancel     context.CancelFunc
	goroutines sync.WaitGroup
}

// startBalancer starts a balancer that uses the first node.
func startBalancer(first, second string) (*balancer, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	p := &balancer{listener: listener, nodes: [2]string{first, second}, cancel: cancel}
	p.goroutines.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			p.goroutines.Go(func() { p.relay(ctx, client) })
		}
	})
	return p, nil
}

func (p *balancer) addr() string { return p.listener.Addr().String() }

// swap sends new connections to the other node.
func (p *balancer) swap() { p.swaps.Add(1) }

func (p *balancer) relay(ctx context.Context, client net.Conn) {
	defer client.Close()
	node, err := net.DialTimeout("tcp", p.nodes[p.swaps.Load()%2], time.Second)
	if err != nil {
		return
	}
	defer node.Close()
	ctx, end := context.WithCancel(ctx)
	defer end()
	for _, pair := range [][2]net.Conn{{client, node}, {node, client}} {
		p.goroutines.Go(func() {
			_, _ = io.Copy(pair[0], pair[1]) // the client learns of an error by the close
			end()
		})
	}
	<-ctx.Done()
}

// close closes all connections.
func (p *balancer) close() {
	_ = p.listener.Close()
	p.cancel()
	p.goroutines.Wait()
}
