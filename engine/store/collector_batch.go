package store

import (
	"errors"
	"slices"
	"sync"
)

const (
	// maxBufferedRecord is the size up to which a scanner reads a whole record. Larger ones are streamed.
	maxBufferedRecord = 8 << 10

	maxBatchRecords     = 512
	maxRecordBatchBytes = 256 << 10
	maxLookupReaders    = 8
)

// scannedRecord is a record of a victim.
type scannedRecord struct {
	file           *valueFile
	offset         uint64
	stored, record []byte // in recordBatch.buffer
	codec          byte   // with a private dictionary, record is only the value, which the scanner has decompressed along with the key

	live    bool
	pointer pointer // if live; its head is in the next field
	head    [MaxHeadSize]byte
}

// recordBatch holds consecutive records of a pass, so that their keys can be looked up concurrently.
type recordBatch struct {
	records []scannedRecord
	buffer  []byte
}

// add copies a scanner's buffered record into the batch, and reports whether the batch is full.
func (b *recordBatch) add(sc *valueScanner) (full bool) {
	if b.buffer == nil {
		b.buffer = make([]byte, 0, maxRecordBatchBytes)
	}
	record := sc.start
	if usesPrivateDictionary(sc.header.codec) {
		record = sc.payload
	}
	start := len(b.buffer)
	b.buffer = append(append(b.buffer, sc.key()...), record...)
	split := start + len(sc.key())
	b.records = append(b.records, scannedRecord{
		file: sc.file, offset: sc.offset, stored: b.buffer[start:split], record: b.buffer[split:], codec: sc.header.codec,
	})
	return len(b.records) == maxBatchRecords || len(b.buffer) > maxRecordBatchBytes-2*maxBufferedRecord
}

// lookupReaders returns the number of concurrent lookups for a pass. In a store of up to 32 times the victims' size, their keys are so
// dense that one iterator reads the tables sequentially. In a larger one, each lookup may wait for the disk.
func lookupReaders(victims []*valueFile, storeBytes int64) int {
	return int(min(max(storeBytes/(16*max(totalSize(victims), 1)), 1), maxLookupReaders))
}

func totalSize(files []*valueFile) (size int64) {
	for _, f := range files {
		size += f.size()
	}
	return size
}

// findLive determines which records are live. Each reader looks up one part of the batch.
func (b *recordBatch) findLive(readers []reader) error {
	var lookups sync.WaitGroup
	errs := make([]error, len(readers))
	for i, r := range slices.Backward(readers) {
		part := b.records[i*len(b.records)/len(readers) : (i+1)*len(b.records)/len(readers)]
		if i == 0 {
			errs[i] = r.findLive(part)
		} else if len(part) > 0 {
			lookups.Go(func() { errs[i] = r.findLive(part) })
		}
	}
	lookups.Wait()
	return errors.Join(errs...)
}

func (r reader) findLive(records []scannedRecord) (err error) {
	defer r.files.store.recovered("collect garbage", &err)
	for i := range records {
		x := &records[i]
		if x.pointer, x.live, err = r.pointsTo(x.stored, x.file, x.offset); err != nil {
			return err
		}
		x.pointer.head = x.head[:copy(x.head[:], x.pointer.head)]
		if i%lookupsPerYield == lookupsPerYield-1 {
			r.files.store.yieldInCollection(0)
		}
	}
	return nil
}

// copyBatch copies the live records of the pass's batch, and empties it.
func (p *pass) copyBatch(readers []reader) error {
	if err := p.batch.findLive(readers); err != nil {
		return err
	}
	for i := range p.batch.records {
		if x := &p.batch.records[i]; x.live {
			raw, err := p.copyBuffered(x)
			if err == nil {
				err = p.noteMove(x.stored, x.pointer, raw)
			}
			if err != nil {
				return err
			}
		}
		if i%lookupsPerYield == lookupsPerYield-1 {
			p.store.yieldInCollection(0)
		}
	}
	p.batch.records, p.batch.buffer = p.batch.records[:0], p.batch.buffer[:0]
	return nil
}

// copyBuffered writes a live record to the pass's files, and returns its new pointer.
func (p *pass) copyBuffered(x *scannedRecord) (raw []byte, err error) {
	w, at := &p.values, location{x.pointer, x.file}
	uses, unchanged, err := w.prepareCopy(x.stored, at, x.codec)
	var value []byte
	switch {
	case err != nil:
		return nil, err
	case unchanged:
		return w.appendRecord(x.stored, x.pointer), w.write(x.record)
	case usesPrivateDictionary(x.codec):
		value, err = at.applyHead(x.record, &p.buffers)
	default:
		value, err = p.store.decodeRecord(at, x.record, x.stored, &p.buffers)
	}
	if err != nil {
		return nil, asVictimDamage(err, x.file)
	}
	return w.encodeRecord(x.stored, value, x.pointer.effectiveStamp(), uses)
}
