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
	maxStatementSize = 1024
	maxIDLength      = 255
	maxPresenceSize  = 400
)

// verdict is the acceptor's decision on an authenticated dialer.
type verdict byte

const (
	verdictAccepted verdict = iota
	verdictOtherCluster
	verdictOtherVersion
	verdictUnknownService
	verdictNotMember
	verdictNotAdmitted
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
	return binary.BigEndian.AppendUint64(append(b, byte(s.compression.mode)), s.compression.zone)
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
	if len(b) < compressionOfferSize {
		return nil, errMalformed
	}
	s.compression = compressionOffer{mode: Compression(b[0]), zone: binary.BigEndian.Uint64(b[1:])}
	return b[compressionOfferSize:], nil
}

// transcript holds the key and the inputs that both MACs of one handshake share.
type transcript struct {
	secret         string
	previousSecret string // accept switches to it if the dialer has used it; "" for none
	binding        []byte // keying material of the TLS session
}

// mac returns the MAC that the given role sends over the statements so far, the last of which is its own.
func (t *transcript) mac(role byte, statements ...[]byte) []byte {
	h := hmac.New(sha256.New, []byte(t.secret))
	h.Write([]byte(macLabel))
	h.Write([]byte{role, byte(len(t.binding))})
	h.Write(t.binding)
	h.Write(make([]byte, macPadding))
	for _, s := range statements {
		h.Write(binary.BigEndian.AppendUint16(nil, uint16(len(s))))
		h.Write(s)
	}
	return h.Sum(nil)
}

// The constant inputs of a MAC.
const (
	macLabel     = "LRDP\x01"
	macPadding   = 64 // zero bytes
	dialerRole   = 'D'
	acceptorRole = 'A'
)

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

// accept runs the acceptor's side of the handshake. Once the dialer is authenticated, it calls decide, and sends the verdict.
// A dialer that fails authentication receives nothing.
func (t *transcript) accept(rw io.ReadWriter, self statement, decide func(statement) verdict) (theirs statement, v verdict, err error) {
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
func (t *transcript) dial(rw io.ReadWriter, self statement) (theirs statement, err error) {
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
