package server

import (
	"context"
	"time"
)

// A server stops in five steps, each with a time limit:
//
//  1. It fails /readyz, is unfit to lead, and keeps serving for shutdown-delay, until load balancers have noticed.
//  2. At the beginning of that delay, it hands over its leaderships. It forwards or redirects commands from then on.
//  3. It stops accepting clients, and closes each connection between commands, within shutdown-timeout.
//  4. It archives the rest of the log.
//  5. It takes a checkpoint, and closes the node.
//
// With the defaults, the limits add up to less than the 30 seconds that Kubernetes allows.
const (
	// handOverPatience is how long failed leadership transfers are repeated while another voter is responsive.
	handOverPatience = 2 * time.Second
	// idleGrace is how long a connection must have been idle before it is closed, if there is a shutdown-delay, or if the node
	// has handed over slots in cluster mode. An active one is closed with its next reply instead, so that no command crosses the
	// close. In cluster mode that reply is MOVED, which is the only way in which some clients learn of the new master.
	idleGrace = 500 * time.Millisecond
	// maxArchiveTime limits step 4.
	maxArchiveTime = 3 * time.Second
	// closeTimeout limits the wait for the remaining connections and for proposals in flight in step 5.
	closeTimeout = 3 * time.Second
)

// Stop requests a shutdown, which Wait carries out. If save is true, it includes a checkpoint.
func (srv *Server) Stop(save bool) {
	srv.stopOnce.Do(func() {
		close(srv.stopped)
		srv.stopRequests <- stopRequest{save: save}
	})
}

// SkipShutdownDelay ends the shutdown-delay of the current or the next shutdown.
func (srv *Server) SkipShutdownDelay() { srv.skipDelayOnce.Do(func() { close(srv.delaySkipped) }) }

// Stopping returns a channel that is closed as soon as a shutdown is requested.
func (srv *Server) Stopping() <-chan struct{} { return srv.stopped }

// Wait blocks until Stop is called, and then shuts the server down.
func (srv *Server) Wait() error {
	r := <-srv.stopRequests
	srv.host.Log.Info("stopping", "checkpoint", r.save)
	if !srv.embedded.Killed() {
		srv.drain()
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	err := srv.close(ctx, r.save)
	if err == nil {
		srv.host.Log.Info("stopped")
	}
	return hideUserDataIn(err, srv.host.Config)
}

// drain runs steps 1 to 4. A step that fails is logged, and does not keep the server from stopping.
func (srv *Server) drain() {
	begun, v := time.Now(), srv.host.Config.Load()
	n := srv.host.Node
	led := len(n.Routing.Load().Led())
	srv.handOver()
	grace := min(idleGrace, v.ShutdownDelay)
	if n.Clustered && len(n.Routing.Load().Led()) < led {
		grace = idleGrace
	}
	select {
	case <-time.After(v.ShutdownDelay - time.Since(begun)):
	case <-srv.delaySkipped:
	}
	select {
	case <-srv.delaySkipped:
		grace = 0
	default:
	}
	if err := srv.host.Net.StopAcceptingClients(); err != nil {
		srv.host.Log.Warn("cannot close a client port", "error", err)
	}
	closing, cancel := context.WithTimeout(context.Background(), v.ShutdownTimeout)
	defer cancel()
	if err := srv.host.Drain(closing, grace); err != nil && v.ShutdownTimeout > 0 {
		srv.host.Log.Warn("closing connections with unanswered commands or unread replies after shutdown-timeout")
	}
	archiving, cancel := context.WithTimeout(context.Background(), min(v.ShutdownTimeout, maxArchiveTime))
	defer cancel()
	n.ArchiveRest(archiving, begun)
}

// handOver makes the node unfit to lead, and transfers its leaderships. The node's health tracker keeps trying afterwards.
func (srv *Server) handOver() {
	ctx, cancel := context.WithTimeout(context.Background(), handOverPatience)
	defer cancel()
	if err := srv.host.Node.Health().HandOver(ctx); err != nil {
		srv.host.Log.Warn("cannot transfer leadership before stopping", "error", err)
	}
}
