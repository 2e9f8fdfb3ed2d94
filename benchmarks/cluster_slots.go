package main

import (
	"fmt"
	"strings"
)

// slotCount is the number of hash slots.
const slotCount = 16384

// slotRange is an inclusive range of slots.
type slotRange struct {
	From int `json:"from"`
	To   int `json:"to"`
}

// slotOf returns the slot of a key without a hash tag, from its CRC16 (XMODEM) as in Redis Cluster.
func slotOf(key []byte) int {
	crc := uint16(0)
	for _, c := range key {
		crc ^= uint16(c) << 8
		for range 8 {
			if crc&0x8000 != 0 {
				crc = crc<<1 ^ 0x1021
			} else {
				crc <<= 1
			}
		}
	}
	return int(crc) % slotCount
}

func containsSlot(ranges []slotRange, slot int) bool {
	for _, r := range ranges {
		if r.From <= slot && slot <= r.To {
			return true
		}
	}
	return false
}

// slotText formats ranges as in "0-99,200-299".
func slotText(ranges []slotRange) string {
	texts := make([]string, len(ranges))
	for i, r := range ranges {
		texts[i] = fmt.Sprintf("%d-%d", r.From, r.To)
	}
	return strings.Join(texts, ",")
}

// keysIn returns the numbers of the first n keys whose slots are in the ranges.
func keysIn(ranges []slotRange, n int, key func(int) []byte) []int {
	wanted := make([]bool, slotCount)
	for slot := range wanted {
		wanted[slot] = containsSlot(ranges, slot)
	}
	numbers := make([]int, 0, n)
	for i := 0; len(numbers) < n; i++ {
		if wanted[slotOf(key(i))] {
			numbers = append(numbers, i)
		}
	}
	return numbers
}
