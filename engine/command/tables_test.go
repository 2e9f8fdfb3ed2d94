package command

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Each table in testdata is compared with the replies and events that redis-server 7.0 has given, which are recorded in
// testdata/replies. Where redis-server is installed, the table is also compared with the server itself. If both comparisons pass,
// the record agrees with the server in everything that the tests use.

var recordReplies = flag.Bool("record", false, "make TestTablesMatchRedis rewrite the outdated files of testdata/replies")

const recordAdvice = "with redis-server 7.0 installed, run: go test ./engine/command -run TestTablesMatchRedis -record"

func TestTablesMatchRecords(t *testing.T) {
	for _, table := range tables(t) {
		t.Run(table, func(t *testing.T) {
			r, err := readRecord(table)
			if err != nil {
				t.Fatalf("%v; %s", err, recordAdvice)
			}
			o := &oracle{t: t, proto: 2, space: newSpace(t), began: r.began, replay: r}
			o.listenToOurs()
			o.Table(table)
			if left := len(r.exchanges); left > 0 {
				t.Errorf("%d recorded commands are not in the table; %s", left, recordAdvice)
			}
		})
	}
}

func TestTablesMatchRedis(t *testing.T) {
	for _, table := range tables(t) {
		t.Run(table, func(t *testing.T) {
			o := newOracle(t)
			o.recording = &record{began: time.Now().UnixMilli()}
			o.Table(table)
			if t.Failed() {
				return
			}
			old, err := readRecord(table)
			switch {
			case err == nil && old.hasCommandsOf(o.recording):
			case *recordReplies:
				o.recording.write(t, table)
			default:
				t.Errorf("the record is outdated; %s", recordAdvice)
			}
		})
	}
}

// record is a conversation with redis-server. Its file has the start time, and then a line for each command: the command,
// the reply and the events, separated by tabs.
type record struct {
	began     int64 // Unix milliseconds; a replay stops the clock there, so that times in the replies stay right
	exchanges []exchange
}

type exchange struct {
	command string // as formatted by commandText
	reply   string
	events  []string
}

func recordPath(table string) string { return filepath.Join("testdata", "replies", table) }

func commandText(args []string) string { return escape(strings.Join(args, " ")) }

// escape returns s as in a Go string, but without the enclosing quotes.
func escape(s string) string {
	quoted := strconv.QuoteToASCII(s)
	return quoted[1 : len(quoted)-1]
}

func (r *record) add(args []string, reply string, events []string) {
	r.exchanges = append(r.exchanges, exchange{commandText(args), reply, slices.Clone(events)})
}

// next removes the first exchange, which must be that of the given command.
func (r *record) next(t testing.TB, args []string) exchange {
	t.Helper()
	if len(r.exchanges) == 0 || r.exchanges[0].command != commandText(args) {
		t.Fatalf("the record lacks %s; %s", quoteArgs(args), recordAdvice)
	}
	e := r.exchanges[0]
	r.exchanges = r.exchanges[1:]
	return e
}

func (r *record) hasCommandsOf(other *record) bool {
	return slices.EqualFunc(r.exchanges, other.exchanges, func(a, b exchange) bool { return a.command == b.command })
}

func (r *record) write(t testing.TB, table string) {
	t.Helper()
	var text bytes.Buffer
	fmt.Fprintln(&text, r.began)
	for _, e := range r.exchanges {
		fields := []string{e.command, escape(e.reply)}
		for _, event := range e.events {
			fields = append(fields, escape(event))
		}
		fmt.Fprintln(&text, strings.Join(fields, "\t"))
	}
	if err := os.WriteFile(recordPath(table), text.Bytes(), 0o644); err != nil {
		t.Fatal(err)
	}
}

func readRecord(table string) (*record, error) {
	text, err := os.ReadFile(recordPath(table))
	if err != nil {
		return nil, err
	}
	start, lines, _ := strings.Cut(string(text), "\n")
	r := new(record)
	if r.began, err = strconv.ParseInt(start, 10, 64); err != nil {
		return nil, err
	}
	for line := range strings.Lines(lines) {
		fields := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		if len(fields) < 2 {
			return nil, fmt.Errorf("%s: no reply in %q", recordPath(table), line)
		}
		for i := 1; i < len(fields); i++ {
			if fields[i], err = strconv.Unquote(`"` + fields[i] + `"`); err != nil {
				return nil, fmt.Errorf("%s: %q: %w", recordPath(table), line, err)
			}
		}
		r.exchanges = append(r.exchanges, exchange{fields[0], fields[1], fields[2:]})
	}
	return r, nil
}
