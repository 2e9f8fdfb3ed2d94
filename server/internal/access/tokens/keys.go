package tokens

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/go-jose/go-jose/v4"
)

// Limits of a key set. They also bound the cost of a token without a kid, which is tried with every key.
const (
	maxKeySetBytes = 1 << 20
	maxKeys        = 100
	minRSABits     = 2048
	maxRSABits     = 8192
)

var errKeySetTooLarge = fmt.Errorf("the key set has more than %d bytes", maxKeySetBytes)

// errOtherPurpose describes a key that its issuer has published for another purpose than signatures, as many issuers do.
var errOtherPurpose = errors.New("its use or key_ops excludes verifying signatures")

// encryptionOperations are the values of key_ops in RFC 7517 that do not concern signatures.
var encryptionOperations = []string{"encrypt", "decrypt", "wrapKey", "unwrapKey", "deriveKey", "deriveBits"}

// key is a public key, and the only algorithm that it is used with.
type key struct {
	id        string // may be empty
	algorithm jose.SignatureAlgorithm
	public    any
}

// keySet is a parsed JSON Web Key Set (RFC 7517).
type keySet struct {
	usable  []key
	skipped error             // describes the first key that is not usable, if any
	faulty  error             // describes the first such key that may be meant for signatures, if any
	hash    [sha256.Size]byte // of the text
}

// parseKeySet parses each key separately, and skips those that it cannot use. It fails if none remains.
func parseKeySet(text []byte) (keySet, error) {
	if len(text) > maxKeySetBytes {
		return keySet{}, errKeySetTooLarge
	}
	var document struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(text, &document); err != nil {
		return keySet{}, fmt.Errorf(`expected a JSON Web Key Set, {"keys":[...]}: %w`, err)
	}
	switch n := len(document.Keys); {
	case n == 0:
		return keySet{}, errors.New(`found no keys: expected a JSON Web Key Set, {"keys":[...]}, as at an issuer's jwks_uri`)
	case n > maxKeys:
		return keySet{}, fmt.Errorf("the key set has %d keys, and the limit is %d", n, maxKeys)
	}
	set := keySet{hash: sha256.Sum256(text)}
	for i, raw := range document.Keys {
		k, err := parseKey(raw)
		if err == nil {
			set.usable = append(set.usable, k)
			continue
		}
		described := fmt.Errorf("key %d: %.200s", i+1, err)
		set.skipped = cmp.Or(set.skipped, described)
		if !errors.Is(err, errOtherPurpose) {
			set.faulty = cmp.Or(set.faulty, described)
		}
	}
	if len(set.usable) == 0 {
		return keySet{}, fmt.Errorf("the key set has no usable key: %w", cmp.Or(set.faulty, set.skipped))
	}
	return set, nil
}

// parseKey parses one JSON Web Key, or returns why it must not verify tokens.
func parseKey(raw []byte) (key, error) {
	var jwk jose.JSONWebKey
	var usage struct {
		Operations []string `json:"key_ops"`
	}
	raw, err := withoutCertificates(raw)
	if err != nil {
		return key{}, err
	}
	if err := cmp.Or(jwk.UnmarshalJSON(raw), json.Unmarshal(raw, &usage)); err != nil {
		return key{}, err
	}
	if err := checkPurpose(jwk.Use, usage.Operations); err != nil {
		return key{}, err
	}
	k := key{id: jwk.KeyID, public: jwk.Key}
	switch public := jwk.Key.(type) {
	case *rsa.PublicKey:
		if bits := public.N.BitLen(); bits < minRSABits || bits > maxRSABits {
			return key{}, fmt.Errorf("an RSA key must have %d to %d bits, not %d", minRSABits, maxRSABits, bits)
		}
		k.algorithm = jose.RS256
	case *ecdsa.PublicKey:
		if public.Curve != elliptic.P256() {
			return key{}, errors.New("an EC key must use the curve P-256")
		}
		k.algorithm = jose.ES256
	case ed25519.PublicKey:
		k.algorithm = jose.EdDSA
	default:
		return key{}, errors.New("it is not a public RSA, EC or Ed25519 key")
	}
	if jwk.Algorithm != "" && jwk.Algorithm != string(k.algorithm) {
		return key{}, fmt.Errorf("its alg is %q instead of %s", jwk.Algorithm, k.algorithm)
	}
	return k, nil
}

// checkPurpose returns nil if the use and key_ops of a JSON Web Key allow verifying signatures, errOtherPurpose if they
// declare an encryption key, and otherwise an error that names the unexpected value.
func checkPurpose(use string, operations []string) error {
	if use == "enc" {
		return errOtherPurpose
	}
	if use != "" && use != "sig" {
		return fmt.Errorf(`its use is %q instead of "sig"`, use)
	}
	if operations == nil || slices.Contains(operations, "verify") {
		return nil
	}
	if len(operations) > 0 && slices.Contains(encryptionOperations, operations[0]) {
		return errOtherPurpose
	}
	return fmt.Errorf(`its key_ops %q lacks "verify"`, operations)
}

// withoutCertificates removes the optional X.509 members of a JSON Web Key. Verification does not use them, but jose
// rejects a key if it cannot parse them, as with a certificate whose serial number is negative.
func withoutCertificates(raw []byte) ([]byte, error) {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(raw, &members); err != nil {
		return nil, err
	}
	for _, name := range []string{"x5c", "x5u", "x5t", "x5t#S256"} {
		delete(members, name)
	}
	return json.Marshal(members)
}

// verify returns the payload of a token that one of the keys has signed. The kid only narrows the search.
func (s keySet) verify(signed *jose.JSONWebSignature) (payload []byte, err error) {
	if len(s.usable) == 0 {
		return nil, errNoKeys
	}
	header, failure := signed.Signatures[0].Header, errUnknownKey
	for _, k := range s.usable {
		if string(k.algorithm) != header.Algorithm || k.id != "" && header.KeyID != "" && k.id != header.KeyID {
			continue
		}
		if payload, err := signed.Verify(k.public); err == nil {
			return payload, nil
		}
		failure = errSignature
	}
	return nil, failure
}
