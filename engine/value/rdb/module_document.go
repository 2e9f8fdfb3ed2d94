package rdb

import (
	"encoding/binary"
	"fmt"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/document"
)

// A JSON document is a value of the module "ReJSON-RL" with one string, which depends on the version:
//
//	3   JSON text. Larder writes this one
//	4   CBOR (cbor.go)
//	5   a byte for the scope of shared strings, and CBOR:
//	    0   it shares none
//	    1   those of the file. Before the CBOR stands how many the file has defined so far, u32, little-endian
//	    2   the same, but those defined so far are forgotten, and numbers begin at 0 again
//	    3   its own
var (
	documentType       = moduleNumber9("ReJSON-RL", 3)
	binaryDocumentType = moduleNumber9("ReJSON-RL", 4)
	sharedDocumentType = moduleNumber9("ReJSON-RL", 5)
)

const (
	sharesNone = iota
	sharesFile
	sharesFileAnew
	sharesOwn
)

func appendDocument(dst, tree []byte) []byte {
	dst = appendLength(appendLength(dst, documentType), moduleString)
	return appendLength(appendString(dst, document.AppendText(nil, tree)), moduleEnd)
}

// document reads a document that stands alone.
func (r *reader) document(number uint64) (Object, error) {
	text, err := r.documentText(number, nil)
	if err != nil {
		return Object{}, err
	}
	tree, err := document.Parse(nil, text)
	if err != nil {
		return Object{}, fmt.Errorf("%w: %w", ErrFormat, err)
	}
	return Object{Kind: value.JSON, String: tree}, nil
}

// documentText reads a document of any version as JSON text. ofFile is nil outside of a file.
func (r *reader) documentText(number uint64, ofFile *sharedStrings) ([]byte, error) {
	in := parts{reader: r}
	b := in.text()
	if in.mark(moduleEnd); in.err != nil || number == documentType {
		return b, in.err
	}
	switch {
	case number == binaryDocumentType:
		return cborText(b, nil)
	case len(b) == 0:
		return nil, damaged("an empty document")
	case b[0] == sharesNone:
		return cborText(b[1:], nil)
	case b[0] == sharesOwn:
		return cborText(b[1:], &sharedStrings{})
	case b[0] > sharesOwn || ofFile == nil || len(b) < 5 || binary.LittleEndian.Uint32(b[1:]) != ofFile.defined:
		return nil, damaged("a document shares strings that are not there")
	case b[0] == sharesFileAnew:
		*ofFile = sharedStrings{defined: ofFile.defined}
	}
	return cborText(b[5:], ofFile)
}

// documentPart reads a document of version 5 as one of version 3, which needs no other part of the file.
func (f *File) documentPart() error {
	w := f.w
	w.keep()
	defer w.let()
	if err := passModule(w); err != nil {
		return err
	}
	text, err := (&reader{b: w.buf[w.kept:w.at]}).documentText(sharedDocumentType, &f.shared)
	f.converted = append(appendPlain(append(f.converted[:0], moduleString), text), moduleEnd)
	f.item.Part = Part{typ: typeModule, module: documentType, body: f.converted}
	return err
}
