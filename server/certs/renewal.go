package certs

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/larder-db/larder/internal/textfile"
	"github.com/larder-db/larder/lock"
	"github.com/larder-db/larder/server/config"
)

// Settings holds the TLS configurations for new connections with clients and other nodes. Each handshake uses the
// current one. Load replaces them when a directive changes, and Renew when a file changes.
type Settings struct {
	clients, peers atomic.Pointer[tls.Config]
	validity       atomic.Pointer[validity]

	mu struct {
		lock.Leaf
		tls       config.TLS
		cluster   bool              // tls-cluster
		filesHash [sha256.Size]byte // hash of all files when they were last read
		reminder  reminder
	}
}

// validity is the validity period of a certificate.
type validity struct{ notBefore, notAfter time.Time }

// Load applies the TLS directives of v. On error, the settings are unchanged.
func (s *Settings) Load(v *config.Values) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	filesHash := hashFiles(v.TLS) // before loading, so that Renew detects a concurrent change
	if err := s.loadLocked(v.TLS, v.Cluster.TLS); err != nil {
		return err
	}
	s.mu.tls, s.mu.cluster, s.mu.filesHash = v.TLS, v.Cluster.TLS, filesHash
	return nil
}

func (s *Settings) loadLocked(t config.TLS, cluster bool) (err error) {
	var clients, peers *tls.Config
	var valid *validity
	if t.Port != 0 {
		if clients, err = forClients(t); err != nil {
			return err
		}
		valid = validityOf(&clients.Certificates[0], nil)
	}
	if cluster {
		if peers, err = forPeers(t); err != nil {
			return err
		}
		valid = validityOf(&peers.Certificates[0], caCertificates(t))
	}
	s.clients.Store(clients)
	s.peers.Store(peers)
	s.validity.Store(valid)
	return nil
}

// Renew reloads the files if any has changed. If they are invalid, for example because a certificate was written before
// its key, the previous settings remain in use until a file changes again.
func (s *Settings) Renew() (renewed bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clients.Load() == nil && s.peers.Load() == nil {
		return false, nil
	}
	filesHash := hashFiles(s.mu.tls)
	if filesHash == s.mu.filesHash {
		return false, nil
	}
	s.mu.filesHash = filesHash
	err = s.loadLocked(s.mu.tls, s.mu.cluster)
	return err == nil, err
}

// hashFiles hashes the contents of all configured TLS files, and any errors from reading them.
func hashFiles(t config.TLS) (sum [sha256.Size]byte) {
	files, err := caFiles(t)
	h := sha256.New()
	for _, name := range append(files, t.CertFile, t.KeyFile) {
		text, e := os.ReadFile(name)
		fmt.Fprintf(h, "%q %d %v\n", name, len(text), e)
		h.Write(text)
	}
	fmt.Fprint(h, err)
	h.Sum(sum[:0])
	return sum
}

// Expires returns the expiry time of the node's certificate, or the zero time if there is none. With tls-cluster, nodes
// also reject it once the CA certificate has expired, so the earlier of the two times is returned.
func (s *Settings) Expires() time.Time {
	if v := s.validity.Load(); v != nil {
		return v.notAfter
	}
	return time.Time{}
}

// caCertificates returns the configured CA certificates, skipping unreadable files.
func caCertificates(t config.TLS) (list []*x509.Certificate) {
	files, _ := caFiles(t) // the caller has just loaded them successfully
	for _, name := range files {
		rest, _ := textfile.ReadKeys(name)
		for {
			var block *pem.Block
			if block, rest = pem.Decode(rest); block == nil {
				break
			}
			if c, err := x509.ParseCertificate(block.Bytes); err == nil {
				list = append(list, c)
			}
		}
	}
	return list
}

// maxChainDepth limits the number of intermediate certificates that chainExpiry follows.
const maxChainDepth = 8

func validityOf(cert *tls.Certificate, roots []*x509.Certificate) *validity {
	var intermediates []*x509.Certificate
	for _, der := range cert.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil {
			intermediates = append(intermediates, c)
		}
	}
	return &validity{cert.Leaf.NotBefore, chainExpiry(cert.Leaf, intermediates, roots, maxChainDepth)}
}

// chainExpiry returns the time at which the last valid chain from c to a root expires. If no root is known, it
// considers only c and the intermediates.
func chainExpiry(c *x509.Certificate, intermediates, roots []*x509.Certificate, maxDepth int) time.Time {
	var latest time.Time
	signedBy := func(a *x509.Certificate) bool {
		return bytes.Equal(c.RawIssuer, a.RawSubject) && !a.Equal(c) && c.CheckSignatureFrom(a) == nil
	}
	for _, a := range roots {
		if signedBy(a) && a.NotAfter.After(latest) {
			latest = a.NotAfter
		}
	}
	for _, a := range intermediates {
		if maxDepth > 0 && signedBy(a) {
			if end := chainExpiry(a, intermediates, roots, maxDepth-1); end.After(latest) {
				latest = end
			}
		}
	}
	if latest.IsZero() || c.NotAfter.Before(latest) {
		return c.NotAfter
	}
	return latest
}

// renewInterval is how often the files are checked for changes.
const renewInterval = 10 * time.Second

// Keep reloads the settings whenever a file changes, and warns before the certificate expires. It returns when ctx is
// done.
func (s *Settings) Keep(ctx context.Context, log *slog.Logger) {
	tick := time.NewTicker(renewInterval)
	defer tick.Stop()
	for {
		switch renewed, err := s.Renew(); {
		case err != nil:
			log.Warn("the TLS files have changed but cannot be loaded: new connections keep using the previous certificate", "error", err)
		case renewed:
			log.Info("reloaded the changed TLS files: new connections use them", "expires", s.Expires())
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
	v := s.validity.Load()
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
		log.Warn("the TLS certificate expires soon: renew tls-cert-file, which is reloaded automatically", "expires", v.notAfter)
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
