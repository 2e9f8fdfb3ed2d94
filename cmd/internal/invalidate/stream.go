package invalidate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/larder-db/larder/internal/lock"
)

const (
	// statusInterval is how often the receiver sends its confirmed position, and asks for the server's.
	statusInterval = time.Second
	// silenceTimeout is how long the server may leave those requests unanswered.
	silenceTimeout = time.Minute
)

// stream receives the changes of a slot. They collect in one batch while the applier works on the previous one.
type stream struct {
	conn      *pgconn.PgConn
	confirmed atomic.Uint64 // the LSN that the server may forget
	ready     chan struct{} // signals the applier that the pending batch may have work
	resumed   chan struct{} // signals the receiver that it may no longer have to pause

	mu struct {
		lock.Leaf
		decoder *decoder
		pending batch
	}
}

func newStream(conn *pgconn.PgConn, d *decoder, start pglogrepl.LSN) *stream {
	s := &stream{conn: conn, ready: make(chan struct{}, 1), resumed: make(chan struct{}, 1)}
	s.mu.decoder = d
	s.confirmed.Store(uint64(start))
	return s
}

// signal signals a channel of capacity one without blocking.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// take returns the pending batch, and starts a new one.
func (s *stream) take() (b batch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, s.mu.pending = s.mu.pending, batch{}
	signal(s.resumed)
	return b
}

// setCatalog gives the decoder a newer catalog.
func (s *stream) setCatalog(c *catalog) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.decoder.setCatalog(c)
	signal(s.resumed)
}

// paused reports whether the receiver must wait for the applier.
func (s *stream) paused() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.pending.full() || s.mu.decoder.awaitsCatalog
}

// receive reads the stream until ctx ends or the connection fails. It keeps sending status messages while the applier
// is busy, so that the server does not close the connection.
func (s *stream) receive(ctx context.Context) error {
	for lastHeard := time.Now(); ctx.Err() == nil; {
		if err := s.sendStatus(); err != nil {
			return fmt.Errorf("write to PostgreSQL: %w", err)
		}
		heard, err := s.receiveUntil(ctx, time.Now().Add(statusInterval))
		switch {
		case err != nil:
			return fmt.Errorf("read from PostgreSQL: %w", err)
		case heard:
			lastHeard = time.Now()
		case time.Since(lastHeard) > silenceTimeout:
			return fmt.Errorf("PostgreSQL has sent nothing for %v", silenceTimeout)
		}
	}
	_ = s.sendStatus() // saves the next session some repetition
	return nil
}

func (s *stream) sendStatus() error {
	if err := s.conn.Conn().SetWriteDeadline(time.Now().Add(queryTimeout)); err != nil {
		return err
	}
	return pglogrepl.SendStandbyStatusUpdate(context.Background(), s.conn,
		pglogrepl.StandbyStatusUpdate{WALWritePosition: pglogrepl.LSN(s.confirmed.Load()), ReplyRequested: true})
}

// receiveUntil reads messages until the deadline. heard is false if it was ready to read, and no message arrived. It uses
// the socket's deadline, because watching a context would cost more than decoding a message.
func (s *stream) receiveUntil(ctx context.Context, deadline time.Time) (heard bool, err error) {
	if err := s.conn.Conn().SetReadDeadline(deadline); err != nil {
		return false, err
	}
	for {
		message, err := s.receiveMessage(ctx, deadline)
		switch m := message.(type) {
		case nil:
			return heard || s.paused(), err
		case *pgproto3.CopyData:
			if err := s.handle(m.Data); err != nil {
				return true, err
			}
		case *pgproto3.ErrorResponse:
			return true, pgconn.ErrorResponseToPgError(m)
		case *pgproto3.NoticeResponse, *pgproto3.ParameterStatus:
		default:
			return true, errors.New("the server has ended the stream")
		}
		heard = true
	}
}

// receiveMessage waits while the stream is paused, and returns the next message. It returns nil at the deadline.
func (s *stream) receiveMessage(ctx context.Context, deadline time.Time) (pgproto3.BackendMessage, error) {
	for s.paused() {
		select {
		case <-s.resumed:
		case <-ctx.Done():
			return nil, nil
		case <-time.After(time.Until(deadline)):
			return nil, nil
		}
	}
	message, err := s.conn.ReceiveMessage(context.Background())
	if pgconn.Timeout(err) || errors.Is(err, os.ErrDeadlineExceeded) {
		return nil, nil
	}
	return message, err
}

// handle adds one message of the replication protocol to the pending batch.
func (s *stream) handle(data []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch b := &s.mu.pending; {
	case len(data) == 0:
	case data[0] == pglogrepl.PrimaryKeepaliveMessageByteID:
		m, err := pglogrepl.ParsePrimaryKeepaliveMessage(data[1:])
		if err != nil {
			return err
		}
		s.mu.decoder.keepalive(b, m.ServerWALEnd)
	case data[0] == pglogrepl.XLogDataByteID:
		m, err := pglogrepl.ParseXLogData(data[1:])
		if err == nil {
			err = s.mu.decoder.decode(b, m.WALData)
		}
		if err != nil {
			return err
		}
	}
	if !s.mu.decoder.inTransaction || s.mu.pending.full() || s.mu.pending.needsCatalog {
		signal(s.ready)
	}
	return nil
}
