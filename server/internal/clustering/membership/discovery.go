package membership

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/larder-db/larder/internal/replyio"
	"github.com/larder-db/larder/raftfsm/peer"
)

// WhereCommand asks a node for the addresses of its cluster port and admin API. A joining node needs it because it
// knows only client addresses. The reply is not secret, so the command needs no authentication.
const WhereCommand = "LARDER.WHERE"

// Where asks the node at a client address for the addresses of its cluster port and admin API. An address is empty if
// the node has no such port. If the node does not answer in plain text, Where retries with TLS, presenting own as the
// client certificate. The server's certificate is not verified: nothing secret is sent, and the node at the returned
// addresses must authenticate itself.
func Where(ctx context.Context, on peer.Network, node string, own ...tls.Certificate) (peer, admin string, err error) {
	peer, admin, err = queryAddresses(ctx, on, node, nil)
	if _, ok := errors.AsType[noRESPError](err); !ok {
		return peer, admin, err
	}
	secure := &tls.Config{InsecureSkipVerify: true, Certificates: own, MinVersion: tls.VersionTLS12}
	peer, admin, e := queryAddresses(ctx, on, node, secure)
	if e != nil {
		e = fmt.Errorf("%w; with TLS: %w", err, e)
	}
	return peer, admin, e
}

// noRESPError indicates that a port did not send a valid reply, perhaps because it expects TLS.
type noRESPError struct{ error }

func (s noRESPError) Unwrap() error { return s.error }

// queryAddresses sends WhereCommand once. secure is nil for a plain connection.
func queryAddresses(ctx context.Context, on peer.Network, node string, secure *tls.Config) (peer, admin string, err error) {
	c, err := on.DialContext(ctx, "tcp", node)
	if err != nil {
		return "", "", err
	}
	defer func() { _ = c.Close() }()
	plain := c
	defer context.AfterFunc(ctx, func() { _ = plain.Close() })()
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(10 * time.Second)
	}
	if err := c.SetDeadline(deadline); err != nil {
		return "", "", err
	}
	if secure != nil {
		c = tls.Client(c, secure)
	}
	if _, err := fmt.Fprintf(c, "*1\r\n$%d\r\n%s\r\n", len(WhereCommand), WhereCommand); err != nil {
		return "", "", err
	}
	r := bufio.NewReaderSize(c, 1<<10)
	line, err := replyio.ReadLine(r)
	if err != nil {
		return "", "", noRESPError{fmt.Errorf("%s does not answer: %w", node, err)}
	}
	if reason, refused := strings.CutPrefix(string(line), "-"); refused {
		return "", "", fmt.Errorf("%s refuses: %s", node, reason)
	}
	if string(line) != "*2" {
		return "", "", noRESPError{fmt.Errorf("%s is not a Larder server", node)}
	}
	for _, into := range []*string{&peer, &admin} {
		if _, err = replyio.ReadLine(r); err == nil { // skip the length; an address contains no line break
			line, err = replyio.ReadLine(r)
			*into = string(line)
		}
		if err != nil {
			return "", "", fmt.Errorf("%s does not answer: %w", node, err)
		}
	}
	return peer, admin, nil
}
