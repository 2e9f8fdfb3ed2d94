package transfer

import (
	"strconv"

	"github.com/larder-db/larder/engine/value"
	"github.com/larder-db/larder/engine/value/bloom"
	"github.com/larder-db/larder/engine/value/rdb"
)

// sendBloomFilter sends a large Bloom filter with BF.LOADCHUNK, and then sets its TTL.
func (l *loader) sendBloomFilter(it *rdb.Item, whole []byte) error {
	f, err := bloom.Open((*bloom.Bytes)(&whole))
	if err != nil {
		return err
	}
	for number, chunk := int64(1), f.Header(); number != 0; number, chunk = f.Chunk(number) {
		if _, _, err := l.sink.Ask(it.DB, true, []byte("BF.LOADCHUNK"), it.Key, strconv.AppendInt(nil, number, 10), chunk); err != nil {
			return err
		}
	}
	return l.setExpiry(it)
}

// setExpiry sets the expiry time of a key that has been written, if the item has one.
func (l *loader) setExpiry(it *rdb.Item) error {
	if it.Expire == 0 {
		return nil
	}
	_, _, err := l.sink.Ask(it.DB, true, []byte("PEXPIREAT"), it.Key, strconv.AppendInt(nil, it.Expire, 10))
	return err
}

// readBloomFilter reads a Bloom filter with BF.SCANDUMP, and calls each once with the whole filter.
func (a valueReader) readBloomFilter(key []byte, each func(o rdb.Object) error) error {
	var (
		whole bloom.Bytes
		f     *bloom.Filter
	)
	for number := int64(0); ; {
		r, err := a.call([]byte("BF.SCANDUMP"), key, strconv.AppendInt(nil, number, 10))
		if err != nil {
			return err
		}
		if len(r.list) != 2 {
			return bloom.ErrChunk
		}
		switch number = r.list[0].n; {
		case number == 0:
			return each(rdb.Object{Kind: value.Bloom, String: whole})
		case f != nil:
			err = f.LoadBits(number, r.list[1].text)
		default:
			if err = bloom.Load(&whole, r.list[1].text); err == nil {
				f, err = bloom.Open(&whole)
			}
		}
		if err != nil {
			return err
		}
	}
}
