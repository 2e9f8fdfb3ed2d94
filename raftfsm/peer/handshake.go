package peer

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// The protocol versions of the previous release, and of this one. Each release raises both.
const (
	minProtocolVersion = 2
	maxProtocolVersion = 3
)

const (
	greeting         = "LRDP\x01"
	nonceSize        = 32
	maxStatementSize = 1024
	maxIDLength      = 255
	maxPresenceSize  = 400
)

type nonce [nonceSize]byte

// verdict is the acceptor's decision on an authenticated dialer.
type verdict byte

const (
	verdictAccepted verdict = iota
	verdictOtherCluster
	verdictOtherVersion
	verdictUnknownService
	verdictNotMember
	verdictNotAdmitted
	verdictPlaintext
)

// statement is the handshake message in which one end identifies itself. Only the dialer sends service and presence, and
// only the acceptor sends verdict. See the package comment for the encoding.
type statement struct {
	minVersion, maxVersion uint16
	service                Service
	verdict                verdict
	cluster, node          string
	compression            compressionOffer
	presence               string // see Options.Presence
}

var errMalformed = errors.New("malformed handshake")

func (s *statement) encodeDialer() []byte {
	b := s.encodeVersions()
	b = append(b, s.service.Kind)
	b = binary.BigEndian.AppendUint32(b, s.service.Group)
	b = s.appendIdentity(b)
	if s.presence == "" {
		return b
	}
	b = binary.BigEndian.AppendUint16(b, uint16(len(s.presence)))
	return append(b, s.presence...)
}

func (s *statement) encodeAcceptor() []byte {
	return s.appendIdentity(append(s.encodeVersions(), byte(s.verdict)))
}

func (s *statement) encodeVersions() []byte {
	b := binary.BigEndian.AppendUint16(make([]byte, 0, 128), s.minVersion)
	return binary.BigEndian.AppendUint16(b, s.maxVersion)
}

func (s *statement) appendIdentity(b []byte) []byte {
	for _, id := range []string{s.cluster, s.node} {
		b = append(append(b, byte(len(id))), id...)
	}
	return s.compression.append(b)
}

func decodeDialer(b []byte) (s statement, err error) {
	if len(b) < 9 {
		return s, errMalformed
	}
	s.decodeVersions(b)
	s.service = Service{Kind: b[4], Group: binary.BigEndian.Uint32(b[5:])}
	rest, err := s.decodeIdentity(b[9:])
	s.presence = decodePresence(rest)
	return s, err
}

// decodePresence returns the presence at the start of b, or "" if there is none.
func decodePresence(b []byte) string {
	if len(b) < 2 {
		return ""
	}
	size := int(binary.BigEndian.Uint16(b))
	if size > min(len(b)-2, maxPresenceSize) {
		return ""
	}
	return string(b[2 : 2+size])
}

func decodeAcceptor(b []byte) (s statement, err error) {
	if len(b) < 5 {
		return s, errMalformed
	}
	s.decodeVersions(b)
	s.verdict = verdict(b[4])
	_, err = s.decodeIdentity(b[5:])
	return s, err
}

func (s *statement) decodeVersions(b []byte) {
	s.minVersion, s.maxVersion = binary.BigEndian.Uint16(b), binary.BigEndian.Uint16(b[2:])
}

// decodeIdentity decodes the IDs and the offer, and returns the bytes that follow.
func (s *statement) decodeIdentity(b []byte) (rest []byte, err error) {
	for _, id := range []*string{&s.cluster, &s.node} {
		if len(b) == 0 || len(b) < 1+int(b[0]) {
			return nil, errMalformed
		}
		end := 1 + int(b[0])
		*id, b = string(b[1:end]), b[end:]
	}
	s.compression = decodeCompressionOffer(b)
	return b[min(len(b), compressionOfferSize):], nil
}

// transcript holds the key and the inputs that both MACs of one handshake share.
type transcript struct {
	secret                     string
	previousSecret             string // accept switches to it if the dialer has used it; "" for none
	binding                    []byte // TLS channel binding; nil without TLS
	omitsNonces                bool   // see shortHandshake; the nonces are then zero
	dialerNonce, acceptorNonce nonce
}

// mac returns the MAC that the given role sends over the statements so far, the last of which is its own.
func (t *transcript) mac(role byte, statements ...[]byte) []byte {
	h := hmac.New(sha256.New, []byte(t.secret))
	h.Write([]byte(greeting))
	h.Write([]byte{role, byte(len(t.binding))})
	h.Write(t.binding)
	h.Write(t.dialerNonce[:])
	h.Write(t.acceptorNonce[:])
	for _, s := range statements {
		h.Write(binary.BigEndian.AppendUint16(nil, uint16(len(s))))
		h.Write(s)
	}
	return h.Sum(nil)
}

const (
	dialerRole   = 'D'
	acceptorRole = 'A'
)

// readGreeting reads the dialer's first message and returns its nonce.
func readGreeting(r io.Reader) (n nonce, err error) {
	var b [len(greeting) + nonceSize]byte
	// Read the magic first, to reject other protocols without waiting for more bytes.
	if _, err := io.ReadFull(r, b[:len(greeting)]); err != nil {
		return n, err
	}
	if string(b[:len(greeting)]) != greeting {
		return n, errMalformed
	}
	_, err = io.ReadFull(r, n[:])
	return n, err
}

// writeStatement writes an encoded statement, preceded by its length and followed by its MAC.
func writeStatement(w io.Writer, s, mac []byte) error {
	b := binary.BigEndian.AppendUint16(make([]byte, 0, 2+len(s)+len(mac)), uint16(len(s)))
	_, err := w.Write(append(append(b, s...), mac...))
	return err
}

// readStatement reads the output of writeStatement. It does not verify the MAC.
func readStatement(r io.Reader) (s, mac []byte, err error) {
	var size [2]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return nil, nil, err
	}
	n := int(binary.BigEndian.Uint16(size[:]))
	if n > maxStatementSize {
		return nil, nil, errMalformed
	}
	b := make([]byte, n+sha256.Size)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, nil, err
	}
	return b[:n], b[n:], nil
}

// accept runs the acceptor's side of the handshake. Once the dialer is authenticated, it calls decide, which may narrow
// the versions in self, and sends the verdict. A dialer that fails authentication receives nothing but the nonce.
func (t *transcript) accept(rw io.ReadWriter, random io.Reader, self *statement, decide func(statement) verdict) (
	theirs statement, v verdict, err error) {
	if err = t.acceptNonce(rw, random); err != nil {
		return theirs, v, err
	}
	received, mac, err := readStatement(rw)
	if err != nil {
		return theirs, v, err
	}
	if t.previousSecret != "" && !hmac.Equal(mac, t.mac(dialerRole, received)) {
		t.secret = t.previousSecret
	}
	if !hmac.Equal(mac, t.mac(dialerRole, received)) {
		return theirs, v, ErrSecret
	}
	if theirs, err = decodeDialer(received); err != nil {
		return theirs, v, err
	}
	self.verdict = decide(theirs)
	own := self.encodeAcceptor()
	return theirs, self.verdict, writeStatement(rw, own, t.mac(acceptorRole, received, own))
}

// dial runs the dialer's side of the handshake and returns the acceptor's authenticated statement.
func (t *transcript) dial(rw io.ReadWriter, random io.Reader, self statement) (theirs statement, err error) {
	if err = t.offerNonce(rw, random); err != nil {
		return theirs, err
	}
	own := self.encodeDialer()
	if err = writeStatement(rw, own, t.mac(dialerRole, own)); err != nil {
		return theirs, err
	}
	received, mac, err := readStatement(rw)
	if errors.Is(err, io.EOF) || isReset(err) {
		return theirs, fmt.Errorf("%w: it closed the connection when this node authenticated", ErrSecret)
	}
	if err != nil {
		return theirs, err
	}
	if !hmac.Equal(mac, t.mac(acceptorRole, own, received)) {
		return theirs, ErrSecret
	}
	return decodeAcceptor(received)
}

// offerNonce runs the dialer's side of the exchange of nonces, unless that is omitted.
func (t *transcript) offerNonce(rw io.ReadWriter, random io.Reader) error {
	if t.omitsNonces {
		return nil
	}
	if _, err := io.ReadFull(random, t.dialerNonce[:]); err != nil {
		return fmt.Errorf("generate a nonce: %w", err)
	}
	if _, err := rw.Write(append([]byte(greeting), t.dialerNonce[:]...)); err != nil {
		return err
	}
	_, err := io.ReadFull(rw, t.acceptorNonce[:])
	if errors.Is(err, io.EOF) || isReset(err) {
		return fmt.Errorf("the peer closed the connection without a reply (check that tls-cluster is the same on both nodes): %w", err)
	}
	return err
}

// acceptNonce is the counterpart of offerNonce.
func (t *transcript) acceptNonce(rw io.ReadWriter, random io.Reader) (err error) {
	if t.omitsNonces {
		return nil
	}
	if t.dialerNonce, err = readGreeting(rw); err != nil {
		return err
	}
	if _, err = io.ReadFull(random, t.acceptorNonce[:]); err != nil {
		return fmt.Errorf("generate a nonce: %w", err)
	}
	_, err = rw.Write(t.acceptorNonce[:])
	return err
}
