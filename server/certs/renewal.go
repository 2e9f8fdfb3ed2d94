package certs

import (
	"context"
	"crypto/sha256"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/lock"
	"github.com/larder-db/larder/server/config"
)

// Settings holds the TLS configurations for new connections with clients and other nodes. Each handshake uses the
// current one. Load replaces them when a directive changes, and Renew when a file changes.
type Settings struct {
	current atomic.Pointer[loaded]
	problem atomic.Pointer[problem] // nil if the files on disk are sound and in use

	mu struct {
		lock.Leaf
		tls       config.TLS
		cluster   bool              // tls-cluster
		filesHash [sha256.Size]byte // hash of all files when they were last read
		newest    *loaded           // their contents; nil if they could not be loaded
		reminder  reminder
	}
}

// problem describes what is wrong with the files on disk.
type problem struct {
	defect
	filesHash [sha256.Size]byte
	inUse     bool // the files are used anyway, for lack of better ones
}

// repeats reports whether p and q are the same problem. It ignores the messages, which may contain the current time.
func (p *problem) repeats(q *problem) bool {
	return p != nil && q != nil && p.filesHash == q.filesHash && p.severity == q.severity && p.inUse == q.inUse
}

// noTLS is the result of loading a configuration without TLS.
var noTLS loaded

func (s *Settings) inUse() *loaded {
	if l := s.current.Load(); l != nil {
		return l
	}
	return &noTLS
}

// Load applies the TLS directives of v. It fails if the files cannot be loaded, or work worse than those in use. The
// settings are then unchanged.
func (s *Settings) Load(v *config.Values) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	filesHash := hashFiles(v.TLS) // before loading, so that Renew detects a concurrent change
	l, err := load(v.TLS, v.Cluster.TLS)
	if err != nil {
		return err
	}
	p := s.offerLocked(l, filesHash)
	if p != nil && !p.inUse {
		return p.err
	}
	s.mu.tls, s.mu.cluster, s.mu.filesHash, s.mu.newest = v.TLS, v.Cluster.TLS, filesHash, l
	s.problem.Store(p)
	return nil
}

// offerLocked puts l into use, unless the settings in use work better. It returns l's problem, if it has one.
func (s *Settings) offerLocked(l *loaded, filesHash [sha256.Size]byte) *problem {
	now, current := time.Now(), s.current.Load()
	d := l.verify(now)
	use := current == nil || current == l || d.severity <= current.verify(now).severity
	if use {
		s.current.Store(l)
	}
	if d.err == nil {
		return nil
	}
	return &problem{d, filesHash, use}
}

// Renew reloads the files if any has changed. If they are invalid, for example because a certificate was written before
// its key, the previous settings remain in use, and Renew returns the reason once. Rejected files are verified again by
// each call, because a certificate may become valid, and the previous one may expire.
func (s *Settings) Renew() (renewed bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before, reported := s.inUse(), s.problem.Load()
	if before.clients == nil && before.peers == nil {
		return false, nil
	}
	if filesHash := hashFiles(s.mu.tls); filesHash != s.mu.filesHash {
		s.mu.filesHash = filesHash
		if s.mu.newest, err = load(s.mu.tls, s.mu.cluster); err != nil {
			s.problem.Store(&problem{defect: defect{unusable, err}, filesHash: filesHash})
			return false, err
		}
	}
	if s.mu.newest == nil {
		return false, nil
	}
	p := s.offerLocked(s.mu.newest, s.mu.filesHash)
	s.problem.Store(p)
	if p != nil && !p.inUse && !p.repeats(reported) {
		return false, p.err
	}
	return s.inUse() != before, nil
}

// Problem returns the reason why the TLS files on disk were rejected, or why handshakes with them fail. It returns nil
// if they are sound and in use.
func (s *Settings) Problem() error {
	if p := s.problem.Load(); p != nil {
		return p.err
	}
	return nil
}

// Expires returns the expiry time of the node's certificate, or the zero time if there is none. With tls-cluster, the
// client certificate and the CA certificate must be valid too, so the earliest of the times is returned.
func (s *Settings) Expires() time.Time {
	if v := s.inUse().validity; v != nil {
		return v.notAfter
	}
	return time.Time{}
}

// renewInterval is how often the files are checked for changes.
const renewInterval = 10 * time.Second

// Keep reloads the settings whenever a file changes, logs their problems, and warns before the certificate expires. It
// returns when ctx is done.
func (s *Settings) Keep(ctx context.Context, log *slog.Logger) {
	tick := time.NewTicker(renewInterval)
	defer tick.Stop()
	var logged *problem
	for {
		switch renewed, err := s.Renew(); {
		case err != nil:
			log.Warn("the TLS files have changed but cannot be loaded: new connections keep using the previous certificate", "error", err)
		case renewed:
			log.Info("reloaded the changed TLS files: new connections use them", "expires", s.Expires())
		}
		if p := s.problem.Load(); p != nil && p.inUse && !p.repeats(logged) {
			logged = p
			log.Error("the TLS files in use are defective, so new connections may fail: replace the files", "error", p.err)
		}
		s.warnOfExpiry(log, time.Now())
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// warnOfExpiry logs that the certificate expires soon or has expired, if a reminder is due.
func (s *Settings) warnOfExpiry(log *slog.Logger, now time.Time) {
	v := s.inUse().validity
	if v == nil {
		return
	}
	s.mu.Lock()
	due := s.mu.reminder.due(*v, now)
	s.mu.Unlock()
	if !due {
		return
	}
	if now.Before(v.notAfter) {
		log.Warn("the TLS certificate expires soon: renew tls-cert-file and any tls-client-cert-file, which are reloaded automatically", "expires", v.notAfter)
		return
	}
	log.Error("the TLS certificate has expired, so clients and nodes reject new connections: renew tls-cert-file, and also tls-ca-cert-file if the CA certificate has expired",
		"expired", v.notAfter)
}

// reminder schedules the warnings about a certificate's expiry.
type reminder struct {
	warnedExpiry time.Time // expiry time in the last warning
	next         time.Time
}

// remindWithin is how long before expiry the warnings start. For a short-lived certificate, they start in the last
// quarter of its validity period.
const remindWithin = 14 * 24 * time.Hour

// due reports whether to warn now, and if so schedules the next warning. Warnings repeat when half of the remaining
// time has passed (at most hourly), at expiry, and hourly after that.
func (r *reminder) due(v validity, now time.Time) bool {
	remaining := v.notAfter.Sub(now)
	if remaining > min(remindWithin, v.notAfter.Sub(v.notBefore)/4) || v.notAfter.Equal(r.warnedExpiry) && now.Before(r.next) {
		return false
	}
	r.warnedExpiry, r.next = v.notAfter, now.Add(max(remaining/2, time.Hour))
	if remaining > 0 && r.next.After(v.notAfter) {
		r.next = v.notAfter
	}
	return true
}
