package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"regexp"

	"github.com/zeebo/xxh3"

	"github.com/larder-db/larder/internal/varint"
)

// A transfer copies the files of a store to another replica, without decoding a record. The sender links its
// last checkpoint into a clone (transfer_send.go). The receiver collects the files in a subdirectory of its own store,
// and assembles a second store there (transfer_receive.go), with which its owner replaces the first.
//
//	sender    TransferMagic, length of the listing (4), its CRC-32C (4), listing
//	receiver  for each file of the listing: 1 if it needs the file, otherwise 0
//	sender    for each needed file: its bytes, their CRC-32C (4); then transferEnd
//
//	listing   label: length, bytes; meta record: length, bytes; for each file: name: length, bytes; size; time of
//	          modification; 1 if it is a table of level 0; bytes of a value file's records, footer and dictionary
//
// Fixed-size integers are little-endian, and the others are uvarints.
//
// Data files are immutable, and a store never reuses a number while it is open. So the receiver keeps the files of an
// interrupted transfer, and the next one, of a later checkpoint, sends only those that are new.

// TransferMagic begins a transfer. It also names the formats of the files, so it changes with any that is written before an
// upgrade is finalized.
const TransferMagic = "FILES/1\n"

const (
	transferEnd       = 1
	maxListingSize    = 256 << 20
	maxTransferredLen = 1 << 48 // of a file
	transferChunkSize = 128 << 10
)

// ErrFilesUnusable is wrapped by the errors of a transfer that would fail again, because a file is damaged or the files
// do not fit. The store's records may still be sent: they do not include the garbage.
var ErrFilesUnusable = errors.New("the store's files cannot be copied")

var errListing = errors.New("store: the listing of a transfer is malformed")

// listing describes the files of a checkpoint.
type listing struct {
	label string
	meta  Meta
	files []listedFile
}

type listedFile struct {
	name                                 string
	size, modified                       uint64
	inLevel0                             uint64
	dataSize, footerSize, dictionarySize uint64
}

// transferredName matches the files of a clone that are sent. Pebble needs neither its options nor its empty log. The receiver
// accepts no other name.
var transferredName = regexp.MustCompile(`^(\d{6,20}\.(sst|val)|MANIFEST-\d{6,20}|marker\.(manifest|format-version)\.\d{6,20}\.(MANIFEST-)?\d{1,20})$`)

// receivedName returns the name under which the receiver keeps a file. It differs for all other contents.
func (l *listing) receivedName(f *listedFile) string {
	return fmt.Sprintf("%016x-%s", xxh3.Hash(varint.Append([]byte(l.label), f.size, f.modified)), f.name)
}

// valueFile returns the description of a value file at path, or nil if f is none.
func (f *listedFile) valueFile(path string) *valueFile {
	number, ok := parseValueFileName(f.name)
	if !ok {
		return nil
	}
	return &valueFile{number: number, path: path, dataSize: f.dataSize, footerSize: f.footerSize, dictionarySize: f.dictionarySize}
}

func appendField(b, field []byte) []byte {
	return append(varint.Append(b, uint64(len(field))), field...)
}

func readField(b []byte) (field, rest []byte, ok bool) {
	var length uint64
	if b, ok = readUvarints(b, &length); !ok || length > uint64(len(b)) {
		return nil, nil, false
	}
	return b[:length], b[length:], true
}

const listingHeaderSize = len(TransferMagic) + 4 + checksumSize

func (l *listing) encode() []byte {
	b := append(make([]byte, 0, listingHeaderSize), TransferMagic...)[:listingHeaderSize]
	b = appendField(appendField(b, []byte(l.label)), appendMeta(nil, l.meta))
	for _, f := range l.files {
		b = varint.Append(appendField(b, []byte(f.name)), f.size, f.modified, f.inLevel0, f.dataSize, f.footerSize, f.dictionarySize)
	}
	binary.LittleEndian.PutUint32(b[len(TransferMagic):], uint32(len(b)-listingHeaderSize))
	binary.LittleEndian.PutUint32(b[len(TransferMagic)+4:], crc32.Checksum(b[listingHeaderSize:], castagnoli))
	return b
}

func readListing(from io.Reader) (*listing, error) {
	var header [listingHeaderSize]byte
	if _, err := io.ReadFull(from, header[:]); err != nil {
		return nil, err
	}
	size := binary.LittleEndian.Uint32(header[len(TransferMagic):])
	if string(header[:len(TransferMagic)]) != TransferMagic || size > maxListingSize {
		return nil, errListing
	}
	b, err := io.ReadAll(io.LimitReader(from, int64(size)))
	if err != nil {
		return nil, err
	}
	if len(b) < int(size) || crc32.Checksum(b, castagnoli) != binary.LittleEndian.Uint32(header[len(TransferMagic)+4:]) {
		return nil, errListing
	}
	label, b, _ := readField(b)
	meta, b, ok := readField(b)
	l := &listing{label: string(label)}
	if l.meta, err = decodeMeta(meta); err != nil {
		return nil, errListing
	}
	for ok && len(b) > 0 {
		var f listedFile
		name, rest, _ := readField(b)
		b, ok = readUvarints(rest, &f.size, &f.modified, &f.inLevel0, &f.dataSize, &f.footerSize, &f.dictionarySize)
		f.name = string(name)
		ok = ok && transferredName.MatchString(f.name) && max(f.size, f.dataSize, f.footerSize, f.dictionarySize) <= maxTransferredLen &&
			(f.valueFile("") == nil || f.dataSize+f.footerSize+f.dictionarySize == f.size)
		l.files = append(l.files, f)
	}
	if !ok {
		return nil, errListing
	}
	return l, nil
}
