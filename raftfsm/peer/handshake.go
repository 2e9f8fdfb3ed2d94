package peer

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/larder-db/larder/internal/varint"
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

// encode returns the statement of the given role.
func (s *statement) encode(role byte) []byte {
	b := binary.BigEndian.AppendUint16(make([]byte, 0, 128), s.minVersion)
	b = binary.BigEndian.AppendUint16(b, s.maxVersion)
	if role == dialerRole {
		b = binary.BigEndian.AppendUint32(append(b, s.service.Kind), s.service.Group)
	} else {
		b = append(b, byte(s.verdict))
	}
	for _, id := range []string{s.cluster, s.node} {
		b = append(append(b, byte(len(id))), id...)
	}
	b = binary.BigEndian.AppendUint64(append(b, byte(s.compression.mode)), s.compression.zone)
	if role == dialerRole && s.presence != "" {
		b = append(binary.BigEndian.AppendUint16(b, uint16(len(s.presence))), s.presence...)
	}
	return b
}

// decodeStatement is the inverse of encode. It ignores a malformed presence.
func decodeStatement(b []byte, role byte) (s statement, err error) {
	d := varint.Decoder{Rest: b}
	number := func(size uint64) (n uint64) {
		for _, digit := range d.Take(size) {
			n = n<<8 | uint64(digit)
		}
		return n
	}
	s.minVersion, s.maxVersion = uint16(number(2)), uint16(number(2))
	if role == dialerRole {
		s.service = Service{Kind: byte(number(1)), Group: uint32(number(4))}
	} else {
		s.verdict = verdict(number(1))
	}
	s.cluster = string(d.Take(number(1)))
	s.node = string(d.Take(number(1)))
	s.compression = compressionOffer{mode: Compression(number(1)), zone: number(8)}
	if d.Failed {
		return s, errMalformed
	}
	if size := number(2); role == dialerRole && size <= maxPresenceSize {
		s.presence = string(d.Take(size))
	}
	return s, nil
}

// checkCompatibility applies the version and cluster checks to a connection for the given service. Both ends call it, so that
// neither relies on the other's checks.
func checkCompatibility(self, peer statement, s Service) verdict {
	switch {
	case peer.maxVersion < self.minVersion || peer.minVersion > self.maxVersion:
		return verdictOtherVersion
	case peer.cluster != "" && self.cluster != "" && peer.cluster != self.cluster:
		return verdictOtherCluster
	case (peer.cluster == "" || self.cluster == "") && s.Kind != Control:
		return verdictNotMember
	}
	return verdictAccepted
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
	if theirs, err = decodeStatement(received, dialerRole); err != nil {
		return theirs, v, err
	}
	self.verdict = decide(theirs)
	own := self.encode(acceptorRole)
	return theirs, self.verdict, writeStatement(rw, own, t.mac(acceptorRole, received, own))
}

// dial runs the dialer's side of the handshake and returns the acceptor's authenticated statement.
func (t *transcript) dial(rw io.ReadWriter, self statement) (theirs statement, err error) {
	own := self.encode(dialerRole)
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
	return decodeStatement(received, acceptorRole)
}
