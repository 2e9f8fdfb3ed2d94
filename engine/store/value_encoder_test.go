package store

import (
	"go/build"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
)

// BenchmarkValueCodecs encodes and decodes the source files of Go's standard library that have 256 bytes to 20 KB.
func BenchmarkValueCodecs(b *testing.B) {
	var values [][]byte
	err := filepath.WalkDir(filepath.Join(build.Default.GOROOT, "src"), func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" {
			return err
		}
		if value, _ := os.ReadFile(path); len(value) >= DefaultMinValueSize && len(value) <= 20_000 { // a directory has no bytes
			values = append(values, value)
		}
		return nil
	})
	if err != nil {
		b.Skip("set GOROOT: ", err)
	}
	rand.New(rand.NewPCG(1, 2)).Shuffle(len(values), func(i, j int) { values[i], values[j] = values[j], values[i] })
	s := &Store{options: settings{ValueFileSize: DefaultValueFileSize}}
	stored, sample := appendRecordKey(nil, Position{}, []byte("source:1234")), s.newValueSample()
	for _, value := range values {
		if sample.wants(uint64(len(value))) {
			sample.add(stored, value)
		}
	}
	for name, shared := range map[string]*sharedDictionary{"private": nil, "shared": s.train(sample, nil, func(int) {})} {
		var e valueEncoder
		if err := e.beginFile(shared, s.privateDictionarySize()); err != nil {
			b.Fatal(err)
		}
		encode := func(value []byte) (byte, []byte) {
			return e.encode(stored, value, e.accepts(uint64(len(stored)+len(value))))
		}
		var records [][]byte
		var given, written int
		for _, value := range values {
			codec, payload := encode(value)
			record := append(appendRecordStart(nil, codec, stored, payload), payload...)
			records, given, written = append(records, record), given+len(stored)+len(value), written+len(record)
		}
		b.Run(name+"/encode", func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				encode(values[i%len(values)])
			}
			b.ReportMetric(float64(written)/float64(given), "size")
		})
		f, buffers := &valueFile{number: 1}, new(readBuffers)
		f.shared.Store(shared)
		if private, err := decodeDictionary(e.private.marshal(f.number), f.number); err == nil {
			f.dictionary.Store(private)
		}
		b.Run(name+"/decode", func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				if _, err := s.decodePayload(location{valueFile: f}, records[i%len(records)], stored, buffers); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
