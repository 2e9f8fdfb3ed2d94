package certs

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/des"
	"crypto/pbkdf2"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"hash"
	"time"

	"github.com/larder-db/larder/internal/textfile"
	"github.com/larder-db/larder/server/config"
)

// AsClient loads the certificate that the node presents when it connects to a server: that of tls-client-cert-file, or
// else its own. The list is empty if neither is configured.
func AsClient(t config.TLS) ([]tls.Certificate, error) {
	files := clientFiles(t)
	if files.certFile == "" || files.keyFile == "" {
		return nil, nil
	}
	cert, err := files.loadAlone(t)
	if err != nil {
		return nil, err
	}
	return []tls.Certificate{cert}, nil
}

// keyFiles names the files of a certificate and its private key.
type keyFiles struct {
	prefix                      string // of the directives that name them
	certFile, keyFile, password string
}

func serverFiles(t config.TLS) keyFiles { return keyFiles{"tls", t.CertFile, t.KeyFile, t.KeyFilePass} }

// clientFiles returns the files for outgoing connections. As in Redis, the client directives apply once both are set.
func clientFiles(t config.TLS) keyFiles {
	if t.ClientCertFile == "" || t.ClientKeyFile == "" {
		return serverFiles(t)
	}
	return keyFiles{"tls-client", t.ClientCertFile, t.ClientKeyFile, t.ClientKeyFilePass}
}

// keyPair is a certificate with its chain and private key.
type keyPair struct {
	keyFiles
	cert   tls.Certificate
	damage error // set if the certificate file is only partly readable
}

// String names the certificate in errors.
func (p *keyPair) String() string {
	return fmt.Sprintf("the certificate in %s-cert-file %s", p.prefix, p.certFile)
}

// load reads the files, and completes the certificate's chain from cas.
func (f keyFiles) load(cas []*x509.Certificate) (*keyPair, error) {
	p := &keyPair{keyFiles: f}
	if err := p.read(); err != nil {
		return nil, fmt.Errorf("%[1]s-cert-file and %[1]s-key-file cannot be used: %[2]w", f.prefix, err)
	}
	completeChain(&p.cert, cas, time.Now())
	return p, nil
}

// loadAlone is load for callers that have not read the CA files.
func (f keyFiles) loadAlone(t config.TLS) (tls.Certificate, error) {
	cas, _ := loadCAs(t) // without them, the chain stays as it is in its file
	p, err := f.load(cas.list)
	if err != nil {
		return tls.Certificate{}, err
	}
	return p.cert, nil
}

func (p *keyPair) read() error {
	certPEM, err := textfile.ReadKeys(p.certFile)
	if err != nil {
		return err
	}
	keyPEM, err := textfile.ReadKeys(p.keyFile)
	if err != nil {
		return err
	}
	if keyPEM, err = decryptKey(keyPEM, p.password, p.prefix+"-key-file-pass"); err != nil {
		return fmt.Errorf("%s: %w", p.keyFile, err)
	}
	if _, err := parseCertificates(certPEM); err != nil {
		p.damage = fmt.Errorf("%s-cert-file %s is malformed: %w", p.prefix, p.certFile, err)
	}
	if p.cert, err = tls.X509KeyPair(certPEM, keyPEM); err != nil && p.damage != nil {
		return p.damage
	}
	return err
}

// decryptKey decrypts a private key in either of OpenSSL's formats: legacy PEM with a DEK-Info header, or PKCS #8. An
// unencrypted key is returned unchanged, and the password is ignored. directive names the password in errors.
func decryptKey(text []byte, password, directive string) ([]byte, error) {
	for rest := text; ; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			return text, nil
		}
		//lint:ignore SA1019 the format is weak, but existing keys use it
		legacy := x509.IsEncryptedPEMBlock(block)
		if !legacy && block.Type != "ENCRYPTED PRIVATE KEY" {
			continue
		}
		if password == "" {
			return nil, errors.New("the private key is encrypted: set " + directive)
		}
		var der []byte
		var err error
		if legacy {
			//lint:ignore SA1019 see above
			der, err = x509.DecryptPEMBlock(block, []byte(password))
		} else {
			block.Type = "PRIVATE KEY"
			der, err = decryptPKCS8(block.Bytes, password)
		}
		if err != nil {
			return nil, fmt.Errorf("the private key cannot be decrypted with %s: %w", directive, err)
		}
		return pem.EncodeToMemory(&pem.Block{Type: block.Type, Bytes: der}), nil
	}
}

// algorithm is an AlgorithmIdentifier.
type algorithm struct {
	ID     asn1.ObjectIdentifier
	Params asn1.RawValue `asn1:"optional"`
}

// The structures of PKCS #5, version 2.1 (RFC 8018, appendix A), and PKCS #8 (RFC 5958, section 3).
type (
	encryptedKey struct {
		Algorithm algorithm
		Data      []byte
	}
	pbes2 struct{ KDF, Cipher algorithm }
	kdf2  struct {
		Salt       []byte
		Iterations int
		KeyLength  int       `asn1:"optional"`
		PRF        algorithm `asn1:"optional"`
	}
)

var (
	idPBES2  = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 5, 13}
	idPBKDF2 = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 5, 12}
)

// keyHashes maps OIDs to the supported hash functions of PBKDF2. The default is SHA-1.
var keyHashes = map[string]func() hash.Hash{
	"":                    sha1.New,
	"1.2.840.113549.2.7":  sha1.New,
	"1.2.840.113549.2.9":  sha256.New,
	"1.2.840.113549.2.10": sha512.New384,
	"1.2.840.113549.2.11": sha512.New,
}

// keyCiphers maps OIDs to the supported ciphers for private keys, all in CBC mode.
var keyCiphers = map[string]struct {
	keyLength int
	block     func([]byte) (cipher.Block, error)
}{
	"2.16.840.1.101.3.4.1.2":  {16, aes.NewCipher},
	"2.16.840.1.101.3.4.1.22": {24, aes.NewCipher},
	"2.16.840.1.101.3.4.1.42": {32, aes.NewCipher},
	"1.2.840.113549.3.7":      {24, des.NewTripleDESCipher},
}

// maxIterations limits how long key derivation can delay startup.
const maxIterations = 100_000_000

// decryptPKCS8 decrypts an EncryptedPrivateKeyInfo.
func decryptPKCS8(der []byte, password string) ([]byte, error) {
	var e encryptedKey
	if err := decodeAll(der, &e); err != nil {
		return nil, err
	}
	if !e.Algorithm.ID.Equal(idPBES2) {
		return nil, fmt.Errorf("its encryption scheme %v is not PBES2: re-encrypt it with openssl pkcs8 -topk8", e.Algorithm.ID)
	}
	var p pbes2
	if err := decodeAll(e.Algorithm.Params.FullBytes, &p); err != nil {
		return nil, err
	}
	if !p.KDF.ID.Equal(idPBKDF2) {
		return nil, fmt.Errorf("its key derivation %v is not PBKDF2: re-encrypt it with openssl pkcs8 -topk8", p.KDF.ID)
	}
	var k kdf2
	if err := decodeAll(p.KDF.Params.FullBytes, &k); err != nil {
		return nil, err
	}
	prf, ok := keyHashes[k.PRF.ID.String()]
	c, known := keyCiphers[p.Cipher.ID.String()]
	if !ok || !known {
		return nil, fmt.Errorf("its hash %v or cipher %v is not supported", k.PRF.ID, p.Cipher.ID)
	}
	if k.Iterations < 1 || k.Iterations > maxIterations {
		return nil, fmt.Errorf("its key derivation has an unsupported iteration count of %d", k.Iterations)
	}
	var iv []byte
	if err := decodeAll(p.Cipher.Params.FullBytes, &iv); err != nil {
		return nil, err
	}
	key, err := pbkdf2.Key(prf, password, k.Salt, k.Iterations, c.keyLength)
	if err != nil {
		return nil, err
	}
	block, err := c.block(key)
	if err != nil {
		return nil, err
	}
	return decryptCBC(block, iv, e.Data)
}

// decodeAll decodes DER that holds one value and nothing after it.
func decodeAll(der []byte, into any) error {
	rest, err := asn1.Unmarshal(der, into)
	if err == nil && len(rest) > 0 {
		err = fmt.Errorf("%d trailing bytes", len(rest))
	}
	return err
}

// decryptCBC decrypts data and removes the padding (RFC 8018, section 6.1.1, step 4).
func decryptCBC(block cipher.Block, iv, data []byte) ([]byte, error) {
	size := block.BlockSize()
	if len(iv) != size || len(data) == 0 || len(data)%size != 0 {
		return nil, errors.New("the encrypted data is damaged")
	}
	plain := make([]byte, len(data))
	cipher.NewCBCDecrypter(block, iv).CryptBlocks(plain, data)
	padding := int(plain[len(plain)-1])
	if padding < 1 || padding > size {
		return nil, errors.New("the password is wrong")
	}
	for _, b := range plain[len(plain)-padding:] {
		if int(b) != padding {
			return nil, errors.New("the password is wrong")
		}
	}
	return plain[:len(plain)-padding], nil
}
