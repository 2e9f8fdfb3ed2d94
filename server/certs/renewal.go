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

// Settings are the TLS settings of new connections, with clients and with other nodes. Each handshake takes the current ones. They are
// replaced by Load, when a directive has changed, and by Renew, when one of the files has.
type Settings struct {
	clients, peers atomic.Pointer[tls.Config]
	validity       atomic.Pointer[validity]

	mu struct {
		lock.Leaf
		tls      config.TLS
		cluster  bool              // tls-cluster
		contents [sha256.Size]byte // of all files, when they were read last
		reminder reminder
	}
}

// validity is the time in which a certificate can be used.
type validity struct{ begins, ends time.Time }

// Load makes the settings of the configuration the current ones, or changes nothing.
func (s *Settings) Load(v *config.Values) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	contents := contentsOf(v.TLS) // first: Renew notices a change between this and the next line
	if err := s.loadLocked(v.TLS, v.Cluster.TLS); err != nil {
		return err
	}
	s.mu.tls, s.mu.cluster, s.mu.contents = v.TLS, v.Cluster.TLS, contents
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
		valid = validityOf(&peers.Certificates[0], authorities(t))
	}
	s.clients.Store(clients)
	s.peers.Store(peers)
	s.validity.Store(valid)
	return nil
}

// Renew loads the files again if one of them has changed since they were read. If they cannot be used, the settings stay as they are until
// a file changes again: a certificate may be written before its key.
func (s *Settings) Renew() (renewed bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clients.Load() == nil && s.peers.Load() == nil {
		return false, nil
	}
	contents := contentsOf(s.mu.tls)
	if contents == s.mu.contents {
		return false, nil
	}
	s.mu.contents = contents
	err = s.loadLocked(s.mu.tls, s.mu.cluster)
	return err == nil, err
}

// contentsOf is a hash over all files that the directives name, and over the errors of those that cannot be read.
func contentsOf(t config.TLS) (sum [sha256.Size]byte) {
	files, err := authorityFiles(t)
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

// Expires is when the certificate ends that is shown to clients and nodes; zero: there is none. With tls-cluster, nodes refuse it as soon as
// the authority's certificate has ended, so the earlier of the two counts.
func (s *Settings) Expires() time.Time {
	if v := s.validity.Load(); v != nil {
		return v.ends
	}
	return time.Time{}
}

// authorities are the certificates of the authorities. Files that cannot be read have none.
func authorities(t config.TLS) (list []*x509.Certificate) {
	files, _ := authorityFiles(t) // they have just been read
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

// longestChain bounds the search for a certificate's authorities.
const longestChain = 8

func validityOf(cert *tls.Certificate, roots []*x509.Certificate) *validity {
	var between []*x509.Certificate
	for _, der := range cert.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil {
			between = append(between, c)
		}
	}
	return &validity{cert.Leaf.NotBefore, endOf(cert.Leaf, between, roots, longestChain)}
}

// endOf is when no chain from the certificate to a root is valid any more. Without a known root the certificates between count alone.
func endOf(c *x509.Certificate, between, roots []*x509.Certificate, longest int) time.Time {
	var latest time.Time
	signed := func(a *x509.Certificate) bool {
		return bytes.Equal(c.RawIssuer, a.RawSubject) && !a.Equal(c) && c.CheckSignatureFrom(a) == nil
	}
	for _, a := range roots {
		if signed(a) && a.NotAfter.After(latest) {
			latest = a.NotAfter
		}
	}
	for _, a := range between {
		if longest > 0 && signed(a) {
			if end := endOf(a, between, roots, longest-1); end.After(latest) {
				latest = end
			}
		}
	}
	if latest.IsZero() || c.NotAfter.Before(latest) {
		return c.NotAfter
	}
	return latest
}

// renewEvery is how often the files are compared with what is in use.
const renewEvery = 10 * time.Second

// Keep renews the settings whenever a file has changed, and warns before the certificate ends. It returns when ctx ends.
func (s *Settings) Keep(ctx context.Context, log *slog.Logger) {
	tick := time.NewTicker(renewEvery)
	defer tick.Stop()
	for {
		switch renewed, err := s.Renew(); {
		case err != nil:
			log.Warn("the TLS files have changed but cannot be loaded: new connections keep using the previous certificate", "error", err)
		case renewed:
			log.Info("reloaded the changed TLS files: new connections use them", "expires", s.Expires())
		}
		s.warnOfEnd(log, time.Now())
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// warnOfEnd logs that the certificate ends soon, or has ended, if it is time to.
func (s *Settings) warnOfEnd(log *slog.Logger, now time.Time) {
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
	if now.Before(v.ends) {
		log.Warn("the TLS certificate expires soon: renew tls-cert-file, which is reloaded automatically", "expires", v.ends)
		return
	}
	log.Error("the TLS certificate has expired, so clients and nodes reject new connections: renew tls-cert-file, and also tls-ca-cert-file if the CA certificate has expired",
		"expired", v.ends)
}

// reminder decides when the log says that a certificate ends.
type reminder struct {
	of   time.Time // the end that was warned of
	next time.Time
}

// remindWithin is how long before its end a certificate should have been renewed. One that lives shorter should be within its last quarter.
const remindWithin = 14 * 24 * time.Hour

// due says whether to warn now: first when renewal is late, then each time that half of the rest has passed, at the end, and each hour after it.
func (r *reminder) due(v validity, now time.Time) bool {
	left := v.ends.Sub(now)
	if left > min(remindWithin, v.ends.Sub(v.begins)/4) || v.ends.Equal(r.of) && now.Before(r.next) {
		return false
	}
	r.of, r.next = v.ends, now.Add(max(left/2, time.Hour))
	if left > 0 && r.next.After(v.ends) {
		r.next = v.ends
	}
	return true
}
