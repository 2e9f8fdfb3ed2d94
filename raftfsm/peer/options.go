package peer

import (
	"cmp"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"
)

// Options configures an Endpoint.
type Options struct {
	// Bind lists the addresses to listen on; the default is all. As in the configuration file, "*" means every IPv4 and
	// IPv6 address, and a leading dash marks an address as optional.
	Bind []string
	// Port is the port for all bind addresses. With 0 the system chooses one.
	Port int
	// Secret is shared by all nodes of the cluster. It is required unless TLS is set.
	Secret string
	// PreviousSecret, if set, is accepted too, and is tried if a peer rejects Secret.
	PreviousSecret string
	// TLS, if set, returns the certificates and authorities that replace the throwaway ones. It is called for each handshake,
	// so a renewed certificate takes effect immediately. The certificate is used as both server and client certificate.
	// An acceptor is verified against RootCAs, and a dialer against ClientCAs, which defaults to RootCAs. Host names
	// are verified only if ServerName is set.
	TLS func() *tls.Config
	// TLSOptional makes an endpoint with TLS also talk to peers that have only a throwaway certificate. It requires Secret.
	TLSOptional bool

	// Compression selects the connections to compress. Zone is this node's zone, or "" if it has none.
	Compression Compression
	Zone        string

	// NodeID returns this node's ID, of at most 255 bytes.
	NodeID func() string
	// ClusterID returns the cluster's ID, of at most 255 bytes, or "" until the node has joined a cluster.
	ClusterID func() string
	// Presence, if set, returns up to 400 bytes that describe this process to a node that it dials. acceptor is the ID that
	// DialNode was given, or "".
	Presence func(acceptor string) string
	// Admit, if set, reports whether an authenticated dialer may use a service other than Control. It may block briefly. It is
	// not called for a dialer without a presence.
	Admit func(presence string) bool
	// Foreign, if set, is called for each authenticated dialer whose cluster this node is not in. It must not block.
	Foreign func(s Service, presence string)

	// MayRunPrevious, if set, reports whether peers may have the previous release.
	MayRunPrevious func() bool

	// HandshakeTimeout limits the duration of a handshake, including TLS.
	HandshakeTimeout time.Duration
	// MaxHandshakes limits concurrent inbound handshakes. Beyond it, a connection is closed (strangers.go).
	MaxHandshakes int

	// Network is used to listen and dial. The default is the operating system's network.
	Network Network

	// Clock is the wall clock, for deadlines.
	Clock func() time.Time
	// Random is the source of the throwaway key. It must be cryptographically secure.
	Random io.Reader
	Logger *slog.Logger
}

// EnsureDefaults sets unset options to their defaults.
func (o *Options) EnsureDefaults() {
	if len(o.Bind) == 0 {
		o.Bind = []string{"*"}
	}
	o.HandshakeTimeout = cmp.Or(o.HandshakeTimeout, 3*time.Second)
	o.MaxHandshakes = cmp.Or(o.MaxHandshakes, 256)
	if o.Clock == nil {
		o.Clock = time.Now
	}
	if o.Random == nil {
		o.Random = rand.Reader
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
}

// Validate returns an error that lists every invalid option.
func (o *Options) Validate() error {
	var faults []error
	need := func(ok bool, problem string) {
		if !ok {
			faults = append(faults, fmt.Errorf("peer options: %s", problem))
		}
	}
	need(o.NodeID != nil, "no NodeID")
	need(o.ClusterID != nil, "no ClusterID")
	need(o.Port >= 0 && o.Port <= 65535, "Port is not between 0 and 65535")
	need(o.HandshakeTimeout > 0, "a timeout is negative")
	need(o.MaxHandshakes > 0, "MaxHandshakes is negative")
	need(o.Secret != "" || o.TLS != nil, "neither a secret nor TLS: connections would not be authenticated")
	need(o.Secret != "" || !o.TLSOptional, "TLSOptional without a secret: connections would not be authenticated")
	return errors.Join(faults...)
}
