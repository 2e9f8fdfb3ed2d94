package rediscli

//lint:file-ignore ST1005 some messages must match redis-cli's exactly

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/tidwall/redcon"

	"github.com/larder-db/larder/internal/textfile"
)

// scanKeys implements --scan.
func (c *client) scanKeys() error {
	for cursor := "0"; ; time.Sleep(c.interval) {
		words := []string{"SCAN", cursor, "COUNT", c.count}
		if c.pattern != "" {
			words = append(words, "MATCH", c.pattern)
		}
		reply, err := c.conn.call(words...)
		if err != nil {
			return err
		}
		if fault := errorOf(reply); fault != "" {
			return errors.New("SCAN error: " + fault)
		}
		var parts []redcon.RESP
		if _, r := redcon.ReadNextRESP(reply); r.Type == redcon.Array {
			r.ForEach(func(e redcon.RESP) bool { parts = append(parts, e); return true })
		}
		if len(parts) != 2 || parts[1].Type != redcon.Array {
			return errors.New("the reply to SCAN is not a cursor and a list of keys")
		}
		var lines []byte
		parts[1].ForEach(func(key redcon.RESP) bool {
			if c.quoted {
				lines = append(append(lines, quote(key.Data)...), '\n')
			} else {
				lines = append(append(lines, key.Data...), '\n')
			}
			return true
		})
		if _, err := c.out.Write(lines); err != nil {
			return err
		}
		if cursor = string(parts[0].Data); cursor == "0" {
			return nil
		}
	}
}

// maxScriptBytes limits the file of --eval, as proto-max-bulk-len does by default.
const maxScriptBytes = 512 << 20

// evalCommand returns the command for --eval. A comma among the arguments separates the keys from the others.
func (o *options) evalCommand() ([]string, error) {
	f, err := os.Open(o.script)
	if err != nil {
		return nil, fmt.Errorf("Can't open file '%s': %s", o.script, systemErrorText(err))
	}
	defer func() { _ = f.Close() }() // read only
	source, err := io.ReadAll(io.LimitReader(f, maxScriptBytes+1))
	if err != nil {
		return nil, err
	}
	if len(source) > maxScriptBytes {
		return nil, fmt.Errorf("%s has more than %d bytes", o.script, maxScriptBytes)
	}
	keys, args := o.command, []string(nil)
	if comma := slices.Index(keys, ","); comma >= 0 {
		keys, args = keys[:comma], keys[comma+1:]
	}
	if source, err = textfile.Decode(source); err != nil {
		return nil, err
	}
	return slices.Concat([]string{"EVAL", string(source), strconv.Itoa(len(keys))}, keys, args), nil
}

// pipe implements --pipe: it sends the input unchanged while it counts the replies. A final ECHO marks the last reply.
func (c *client) pipe() error {
	marker := rand.Text()
	sent := make(chan error, 1)
	go func() { // may outlive a failed call, since a read of standard input cannot be cancelled
		_, err := io.Copy(c.conn, c.in)
		if err == nil {
			_, err = io.WriteString(c.conn, "\r\n") // ends an inline command without a line break
		}
		if err == nil {
			err = c.conn.send([]string{"ECHO", marker})
		}
		sent <- err
		c.conn.setIdleTimeout(c.pipeTimeout)
	}()
	replies, faults := 0, 0
	for {
		reply, err := c.conn.receive()
		_, r := redcon.ReadNextRESP(reply)
		if err != nil || r.Type == redcon.Bulk && string(r.Data) == marker {
			return c.endPipe(sent, err, replies, faults)
		}
		if replies++; r.Type == redcon.Error {
			faults++
			_, _ = fmt.Fprintln(c.errOut, errorOf(reply)) // output errors are ignored
		}
	}
}

// endPipe prints the result of pipe. err is the error that has ended the replies, or nil if the last one has arrived.
func (c *client) endPipe(sent <-chan error, err error, replies, faults int) error {
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("the connection ended after %d replies: %w", replies, err)
	}
	if err := <-sent; err != nil {
		return err
	}
	text := "All data transferred. Waiting for the last reply...\n"
	if err == nil {
		text += "Last reply received from server.\n"
	} else {
		faults++
		_, _ = fmt.Fprintf(c.errOut, "No replies for %d seconds: exiting.\n", int(c.pipeTimeout.Seconds())) // output errors are ignored
	}
	c.failed, c.failOnError = faults > 0, true
	_, err = fmt.Fprintf(c.out, "%serrors: %d, replies: %d\n", text, faults, replies)
	return err
}
