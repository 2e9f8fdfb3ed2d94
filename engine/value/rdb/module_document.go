package rdb

import (
	"encoding/binary"
	"fmt"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/document"
)

// A JSON document is a module value of type "ReJSON-RL" with one string field, whose contents depend on the version:
//
//	3   JSON text; Larder writes this version
//	4   CBOR (cbor.go)
//	5   a byte for the scope of shared strings, and CBOR:
//	    0   the document uses no shared strings
//	    1   it uses the file's table; the CBOR is preceded by the number of definitions so far, u32, little-endian
//	    2   the same, but the table is reset first, and numbers start again at 0
//	    3   it has a table of its own
var (
	documentType       = makeModuleID("ReJSON-RL", 3)
	binaryDocumentType = makeModuleID("ReJSON-RL", 4)
	sharedDocumentType = makeModuleID("ReJSON-RL", 5)
)

const (
	scopeNone = iota
	scopeFile
	scopeFileReset
	scopeDocument
)

// appendDocument appends an encoded document as a module value of version 3.
func appendDocument(dst, tree []byte) []byte {
	dst = appendLength(appendLength(dst, documentType), moduleString)
	return appendLength(appendString(dst, document.AppendText(nil, tree)), moduleEnd)
}

// readDocument reads a document that does not use the shared strings of a file.
func (r *reader) readDocument(moduleID uint64) (Object, error) {
	text, err := r.readDocumentText(moduleID, nil)
	if err != nil {
		return Object{}, err
	}
	tree, err := document.Parse(nil, text)
	if err != nil {
		return Object{}, fmt.Errorf("%w: %w", ErrFormat, err)
	}
	return Object{Kind: value.JSON, String: tree}, nil
}

// readDocumentText reads a document of any version, and returns it as JSON text. fileStrings is the file's table of shared strings,
// or nil outside a file.
func (r *reader) readDocumentText(moduleID uint64, fileStrings *sharedStrings) ([]byte, error) {
	in := moduleReader{reader: r}
	b := in.readText()
	if in.expectTag(moduleEnd); in.err != nil || moduleID == documentType {
		return b, in.err
	}
	switch {
	case moduleID == binaryDocumentType:
		return cborToJSON(b, nil)
	case len(b) == 0:
		return nil, formatError("an empty JSON document")
	case b[0] == scopeNone:
		return cborToJSON(b[1:], nil)
	case b[0] == scopeDocument:
		return cborToJSON(b[1:], &sharedStrings{})
	case b[0] > scopeDocument || fileStrings == nil || len(b) < 5 || binary.LittleEndian.Uint32(b[1:]) != fileStrings.defined:
		return nil, formatError("a JSON document depends on shared strings that are not available")
	case b[0] == scopeFileReset:
		*fileStrings = sharedStrings{defined: fileStrings.defined}
	}
	return cborToJSON(b[5:], fileStrings)
}

// readDocumentPart reads a document of version 5, and makes it the current item's Part as version 3, which does not depend on the
// rest of the file.
func (f *File) readDocumentPart() error {
	w := f.w
	w.pin()
	defer w.unpin()
	if err := skipModuleFields(w); err != nil {
		return err
	}
	text, err := (&reader{b: w.buf[w.pinStart:w.pos]}).readDocumentText(sharedDocumentType, &f.shared)
	f.converted = append(appendUncompressed(append(f.converted[:0], moduleString), text), moduleEnd)
	f.item.Part = Part{typ: typeModule, moduleID: documentType, body: f.converted}
	return err
}
