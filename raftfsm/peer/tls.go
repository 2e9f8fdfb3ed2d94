package peer

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"time"
)

// Every connection uses TLS 1.3. Without Options.TLS, the acceptor presents a throwaway certificate, which is not verified: the MACs
// of the handshake cover keying material of the session, so the secret authenticates both of its ends.

const (
	// applicationProtocol is negotiated by TLS. Releases that cannot mix with this one lack it.
	applicationProtocol = "larder/2"
	// throwawayName is the common name of throwaway certificates.
	throwawayName = "larder throwaway"
)

var (
	errNoTLS            = errors.New("the peer closed the connection during the TLS handshake: it is overloaded, or its release is too old")
	errEarlyProtocol    = fmt.Errorf("%w; upgrade the older node", ErrVersion)
	errNoKeyingMaterial = errors.New("the TLS session offers no keying material: both nodes must use TLS 1.3")
	errAuthority        = errors.New("a certificate was refused (check that tls-cluster is the same on both nodes)")
)

// newThrowawayConfig returns the TLS configuration of an endpoint without Options.TLS. All its messages have constant sizes, so
// simulations stay deterministic.
func newThrowawayConfig(random io.Reader) (*tls.Config, error) {
	public, private, err := ed25519.GenerateKey(random)
	if err != nil {
		return nil, fmt.Errorf("generate a key: %w", err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		Subject:      pkix.Name{CommonName: throwawayName},
		NotBefore:    time.Unix(0, 0),
		NotAfter:     time.Unix(0, 0),
	}
	certificate, err := x509.CreateCertificate(random, template, template, public, private)
	if err != nil {
		return nil, fmt.Errorf("generate a certificate: %w", err)
	}
	return forPeers(&tls.Config{
		Certificates:       []tls.Certificate{{Certificate: [][]byte{certificate}, PrivateKey: private}},
		InsecureSkipVerify: true,
		// A post-quantum key share would not fit into one packet, and would double the CPU time of a handshake.
		CurvePreferences: []tls.CurveID{tls.X25519, tls.CurveP256},
	}), nil
}

// forPeers adds the settings that all connections have to a configuration, and returns it.
func forPeers(config *tls.Config) *tls.Config {
	config.MinVersion = tls.VersionTLS13
	config.NextProtos = []string{applicationProtocol}
	config.SessionTicketsDisabled = true
	config.DynamicRecordSizingDisabled = true // each record takes a system call
	return config
}

// serverConfig returns the configuration for an accepted connection.
func (e *Endpoint) serverConfig() *tls.Config {
	if e.opts.TLS == nil {
		return e.throwaway
	}
	config := forPeers(e.opts.TLS().Clone())
	config.ClientAuth = tls.RequireAndVerifyClientCert
	if e.opts.TLSOptional {
		config.ClientAuth = tls.VerifyClientCertIfGiven
	}
	if config.ClientCAs == nil {
		config.ClientCAs = config.RootCAs
	}
	return config
}

// clientConfig returns the configuration for a dialed connection. It checks the certificate's host name only if ServerName is set,
// because nodes change addresses. They are identified by the secret and by their certificate authority instead.
func (e *Endpoint) clientConfig() *tls.Config {
	if e.opts.TLS == nil {
		return e.throwaway
	}
	config := forPeers(e.opts.TLS().Clone())
	config.InsecureSkipVerify = true // VerifyConnection checks it
	config.VerifyConnection = func(s tls.ConnectionState) error {
		chain := s.PeerCertificates // never empty without resumption
		if e.opts.TLSOptional && chain[0].Subject.CommonName == throwawayName {
			return nil
		}
		if err := verifyChain(config, chain); err != nil {
			return fmt.Errorf("%w: %w", errAuthority, err)
		}
		return nil
	}
	return config
}

// verifyChain verifies a server's certificate chain against config.RootCAs, and against config.ServerName if that is set.
func verifyChain(config *tls.Config, chain []*x509.Certificate) error {
	o := x509.VerifyOptions{Roots: config.RootCAs, Intermediates: x509.NewCertPool(), DNSName: config.ServerName,
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	if config.Time != nil {
		o.CurrentTime = config.Time()
	}
	for _, c := range chain[1:] {
		o.Intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(o)
	return err
}

// channel is a connection before the peer handshake.
type channel struct {
	// socket has the deadlines. Closing it directly omits the final alert of TLS, which could block.
	socket net.Conn
	stream *tls.Conn
	// binding is keying material that only the two ends of the TLS session know.
	binding []byte
}

// encrypt runs the TLS handshake of a connection on top of socket.
func encrypt(socket net.Conn, c *tls.Conn) (channel, error) {
	if err := c.Handshake(); err != nil {
		return channel{}, err
	}
	state := c.ConnectionState()
	if state.NegotiatedProtocol != applicationProtocol {
		return channel{}, errEarlyProtocol
	}
	binding, err := state.ExportKeyingMaterial("EXPORTER-larder-peer", nil, 32)
	if err != nil {
		return channel{}, fmt.Errorf("%w: %w", errNoKeyingMaterial, err)
	}
	return channel{socket: socket, stream: c, binding: binding}, nil
}

// acceptChannel runs the TLS handshake on an accepted connection.
func (e *Endpoint) acceptChannel(socket net.Conn) (channel, error) {
	c, err := encrypt(socket, tls.Server(socket, e.serverConfig()))
	record, isNotTLS := errors.AsType[tls.RecordHeaderError](err)
	switch {
	case !isNotTLS:
		return c, err
	case string(record.RecordHeader[:]) == macLabel: // the first bytes from a release without encryption
		return c, errEarlyProtocol
	}
	return c, errMalformed
}

// dialChannel runs the TLS handshake on a dialed connection.
func (e *Endpoint) dialChannel(socket net.Conn) (channel, error) {
	c, err := encrypt(socket, tls.Client(socket, e.clientConfig()))
	if errors.Is(err, io.EOF) || isReset(err) {
		return c, fmt.Errorf("%w: %w", errNoTLS, err)
	}
	return c, err
}

// isAlert reports whether err is a TLS alert from the peer. After the TLS handshake, that is the refusal of a client certificate.
func isAlert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error"
}
