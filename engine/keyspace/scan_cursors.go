package keyspace

import "github.com/larder-db/larder/engine/front"

// Scans work on positions of 62 bits. Many clients keep a cursor in a double, which holds 53 bits, and Lua and PHP
// print only 14 digits of it. From feature level 5, clients therefore get short cursors: the upper 40 bits of a
// position. The positions that share those bits form a group. A page always ends between two groups, so a short cursor
// loses no information, and every element is still visited exactly once.
//
// Earlier releases returned whole positions, which remain valid as cursors. They are told apart by their size. A
// position that is small enough to be mistaken for a short cursor has a probability of 2^-22.
const (
	shortCursorLevel = 5
	groupBits        = front.GroupBits
	maxShortCursor   = 1<<(62-groupBits) - 1
)

// cursorGroupBits returns the number of low bits that the transaction's cursors omit.
func (tx *Tx) cursorGroupBits() uint {
	if tx.mode == Writing && tx.level < shortCursorLevel {
		return 0
	}
	return groupBits
}

// CursorGroupBits lets a collection end its pages between groups.
func (h *collectionHome) CursorGroupBits() uint { return h.tx.cursorGroupBits() }

// DecodeCursor converts a client's cursor to a position for Scan, or for the Scan method of a collection.
func (tx *Tx) DecodeCursor(cursor uint64) (position uint64) {
	if tx.mode == Writing && tx.level < shortCursorLevel {
		return cursor
	}
	return CursorPosition(cursor)
}

// EncodeCursor converts the position that a scan has returned to a cursor for the client.
func (tx *Tx) EncodeCursor(position uint64) (cursor uint64) {
	if tx.cursorGroupBits() == 0 || position&(1<<groupBits-1) != 0 {
		return position
	}
	return position >> groupBits
}

// CursorPosition returns the position of a client's cursor of either kind.
func CursorPosition(cursor uint64) uint64 {
	if cursor <= maxShortCursor {
		return cursor << groupBits
	}
	return cursor
}

// ShortCursor returns the short form of a client's cursor, or the cursor itself if it points inside a group.
func ShortCursor(cursor uint64) uint64 {
	if position := CursorPosition(cursor); position&(1<<groupBits-1) == 0 {
		return position >> groupBits
	}
	return cursor
}
