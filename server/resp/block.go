package resp

import (
	"math/bits"
	"sync"
)

// A block is an input buffer. Blocks of up to maxPooledSize bytes have power-of-two sizes and are pooled. A larger
// block holds one large argument, and is unmapped or garbage collected after use.
type block struct {
	b    []byte   // always has its full length; the parser tracks the used part
	argv [][]byte // pooled argument list, which a parser takes over with its first block

	mapped bool // b is outside the Go heap
}

const (
	minBlockBits  = 14
	maxBlockBits  = 21
	minBlockSize  = 1 << minBlockBits
	maxPooledSize = 1 << maxBlockBits
	// maxPooledArgs is the maximum capacity of an argument list that is pooled.
	maxPooledArgs = 1024
)

var blockPools [maxBlockBits - minBlockBits + 1]sync.Pool

// newBlock returns a block of at least size bytes. Above maxPooledSize, the block has exactly size bytes.
func newBlock(size int) *block {
	if size > maxPooledSize {
		return &block{b: make([]byte, size)}
	}
	class := 0
	if size > minBlockSize {
		class = bits.Len(uint(size-1)) - minBlockBits
	}
	if blk, ok := blockPools[class].Get().(*block); ok {
		return blk
	}
	return &block{b: make([]byte, minBlockSize<<class)}
}

// free unmaps the block or returns it to its pool. The caller must hold no references to its bytes.
func (blk *block) free() {
	if blk.mapped {
		blk.unmap()
		return
	}
	if len(blk.b) > maxPooledSize {
		return
	}
	blockPools[bits.Len(uint(len(blk.b)))-1-minBlockBits].Put(blk)
}
