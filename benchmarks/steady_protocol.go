package main

import (
	"bytes"
	"strconv"
	"time"
)

// replyStatus classifies a reply.
type replyStatus uint8

const (
	replyOK replyStatus = iota
	replyMiss
	replyError
)

// cacheProtocol encodes the two commands of a cache, and delimits replies.
type cacheProtocol interface {
	appendGet(out, key []byte) []byte
	appendSet(out, key, value []byte, ttl time.Duration) []byte
	// parseReply returns the length of the first reply in data, or 0 if that reply is incomplete.
	parseReply(data []byte) (length int, status replyStatus)
}

// respProtocol is RESP2.
type respProtocol struct{}

func (respProtocol) appendGet(out, key []byte) []byte { return appendCommand(out, []byte("GET"), key) }

func (respProtocol) appendSet(out, key, value []byte, ttl time.Duration) []byte {
	var digits [20]byte
	return appendCommand(out, []byte("SET"), key, value, []byte("PX"), strconv.AppendInt(digits[:0], max(ttl.Milliseconds(), 1), 10))
}

func (p respProtocol) parseReply(data []byte) (int, replyStatus) {
	length := bytes.IndexByte(data, '\n') + 1
	switch {
	case length == 0:
		return 0, replyOK
	case data[0] == '+' || data[0] == ':':
		return length, replyOK
	case length < 4 || data[0] != '$' && data[0] != '*':
		return length, replyError
	}
	n, err := strconv.Atoi(string(data[1 : length-2]))
	switch {
	case err != nil:
		return length, replyError
	case n < 0 || n == 0 && data[0] == '*':
		return length, replyMiss
	case data[0] == '$':
		return completeLength(data, length+n+2), replyOK
	}
	for range n {
		element, _ := p.parseReply(data[length:])
		if element == 0 {
			return 0, replyOK
		}
		length += element
	}
	return length, replyOK
}

// completeLength returns length if data has that many bytes, and otherwise 0.
func completeLength(data []byte, length int) int {
	if len(data) < length {
		return 0
	}
	return length
}

// memcachedProtocol is memcached's meta protocol.
type memcachedProtocol struct{}

func (memcachedProtocol) appendGet(out, key []byte) []byte {
	return append(append(append(out, "mg "...), key...), " v\r\n"...)
}

func (memcachedProtocol) appendSet(out, key, value []byte, ttl time.Duration) []byte {
	out = append(append(append(out, "ms "...), key...), ' ')
	out = append(strconv.AppendInt(out, int64(len(value)), 10), " T"...)
	out = append(strconv.AppendInt(out, max(int64(ttl.Round(time.Second)/time.Second), 1), 10), "\r\n"...)
	return append(append(out, value...), "\r\n"...)
}

func (memcachedProtocol) parseReply(data []byte) (int, replyStatus) {
	length := bytes.IndexByte(data, '\n') + 1
	line := bytes.TrimSpace(data[:length])
	switch {
	case length == 0 || string(line) == "HD":
		return length, replyOK
	case string(line) == "EN":
		return length, replyMiss
	}
	if size, ok := bytes.CutPrefix(line, []byte("VA ")); ok {
		if n, err := strconv.Atoi(string(size)); err == nil && n >= 0 {
			return completeLength(data, length+n+2), replyOK
		}
	}
	return length, replyError
}
