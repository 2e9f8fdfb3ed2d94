package setup

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"os"
	"strings"

	"github.com/larder-db/larder/internal/textfile"
)

// TokenPrefix begins each encoded Token.
const TokenPrefix = "larder-join-"

// maxTokenBytes limits how much is read for a token.
const maxTokenBytes = 64 << 10

// Token is what a machine needs to join a cluster.
type Token struct {
	Address string // the client address of a member
	Secret  string // cluster-secret
}

// Encode returns the token as one word. A checksum comes first, because a token that is cut off would still have a secret.
func (t Token) Encode() string {
	text := []byte(t.Address + " " + t.Secret)
	checksum := binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(text))
	return TokenPrefix + base64.RawURLEncoding.EncodeToString(append(checksum, text...))
}

var errToken = errors.New("the token is incomplete or damaged: larder cluster init on a member prints it again")

// ReadToken decodes source if that is a token. Otherwise it reads the token from the file of that name, or from stdin for "-".
func ReadToken(source string, stdin io.Reader) (Token, error) {
	if strings.HasPrefix(source, TokenPrefix) {
		return decodeToken(source)
	}
	if source != "-" {
		file, err := os.Open(source)
		if err != nil {
			return Token{}, fmt.Errorf("the argument is neither a token nor a readable file: %w", errors.Unwrap(err)) // its text may be a secret
		}
		defer file.Close()
		stdin = file
	}
	text, err := io.ReadAll(io.LimitReader(stdin, maxTokenBytes))
	if err == nil {
		text, err = textfile.Decode(text)
	}
	if err != nil {
		return Token{}, fmt.Errorf("cannot read the token: %w", err)
	}
	return decodeToken(strings.TrimSpace(string(text)))
}

func decodeToken(text string) (Token, error) {
	encoded, isToken := strings.CutPrefix(text, TokenPrefix)
	decoded, err := base64.RawURLEncoding.DecodeString(encoded)
	if !isToken || err != nil || len(decoded) < crc32.Size {
		return Token{}, errToken
	}
	address, secret, _ := strings.Cut(string(decoded[crc32.Size:]), " ")
	token := Token{address, secret}
	if secret == "" || token.Encode() != text {
		return Token{}, errToken
	}
	if _, _, err := net.SplitHostPort(address); err != nil {
		return Token{}, errToken
	}
	return token, nil
}
