package keyspace

import (
	"bytes"

	"github.com/larder-db/larder/engine/front"
)

// Slot returns a key's slot as in Redis Cluster: the CRC16 of the key, modulo 16384. If the key has a non-empty hash
// tag between its first { and the next }, only the tag is hashed.
func Slot(key []byte) uint16 {
	if open := bytes.IndexByte(key, '{'); open >= 0 {
		if n := bytes.IndexByte(key[open+1:], '}'); n > 0 {
			key = key[open+1 : open+1+n]
		}
	}
	var crc uint16
	for ; len(key) >= 8; key = key[8:] {
		k := key[:8]
		crc = crc16[7][k[0]^byte(crc>>8)] ^ crc16[6][k[1]^byte(crc)] ^ crc16[5][k[2]] ^ crc16[4][k[3]] ^
			crc16[3][k[4]] ^ crc16[2][k[5]] ^ crc16[1][k[6]] ^ crc16[0][k[7]]
	}
	for _, c := range key {
		crc = crc<<8 ^ crc16[0][byte(crc>>8)^c]
	}
	return crc % front.Slots
}

// crc16 holds slicing-by-8 tables for CRC-16/XMODEM (polynomial 0x1021, no reflection). Table n holds the CRC of each
// byte followed by n zero bytes, so the CRC of eight bytes is the XOR of eight independent lookups.
var crc16 = func() (t [8][256]uint16) {
	for i := range t[0] {
		c := uint16(i) << 8
		for range 8 {
			if c&0x8000 != 0 {
				c = c<<1 ^ 0x1021
			} else {
				c <<= 1
			}
		}
		t[0][i] = c
	}
	for n := 1; n < len(t); n++ {
		for i, c := range t[n-1] {
			t[n][i] = c<<8 ^ t[0][c>>8]
		}
	}
	return t
}()
