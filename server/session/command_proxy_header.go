package session

import (
	"net"
	"time"

	"github.com/larder-db/larder/server/internal/platform/process"
)

// proxyWarningInterval limits the warnings about PROXY protocol headers, because every client of such a load balancer keeps reconnecting.
const proxyWarningInterval = time.Minute

// isProxyHeader reports whether an unknown command is the header that a load balancer with the PROXY protocol sends before the
// client's data. Version 1 is one line, such as "PROXY TCP4 …". Version 2 begins with two empty lines and a line with one zero byte.
func isProxyHeader(args [][]byte) bool {
	if len(args) == 1 {
		return string(args[0]) == "\x00"
	}
	family := string(args[1])
	return string(args[0]) == "PROXY" && (family == "TCP4" || family == "TCP6" || family == "UNKNOWN")
}

// logProxyHeader warns about a connection that is closed for its PROXY protocol header, at most once per proxyWarningInterval.
func (h *Host) logProxyHeader(from net.Addr) {
	now, next := process.Uptime(), h.nextProxyWarning.Load()
	if int64(now) < next || !h.nextProxyWarning.CompareAndSwap(next, int64(now+proxyWarningInterval)) {
		return
	}
	h.Log.Warn("closing connections that send a PROXY protocol header, which Larder does not support: turn it off in the load balancer, such as send-proxy in HAProxy", "addr", addrOf(from))
}
