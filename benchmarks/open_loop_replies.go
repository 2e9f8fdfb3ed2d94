package main

import (
	"bytes"
	"strconv"
)

// replyStatus classifies a reply.
type replyStatus uint8

const (
	replyOK replyStatus = iota
	replyMiss
	replyError
)

// parseReply returns the length of the first reply in data, or 0 if that reply is incomplete.
func parseReply(data []byte) (int, replyStatus) {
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
		element, _ := parseReply(data[length:])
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
