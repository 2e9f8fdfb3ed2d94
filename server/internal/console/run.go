package console

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/larder-db/larder/engine/command"
)

// Limits of a request that runs commands.
const (
	maxRuns         = 8 // concurrent requests; others wait
	maxCommands     = 1000
	maxArgs         = 100_000  // in all commands together: each argument takes more memory than its text
	maxRepliesBytes = 16 << 20 // bytes of JSON in all replies together
	minReplyBytes   = 1 << 10  // bytes that each reply may have, regardless of earlier ones
)

// errorPrefix starts the error replies that the console itself generates.
const errorPrefix = "CONSOLE "

// argument is a JSON string, or {"b64": "..."} for bytes that are not UTF-8.
type argument []byte

// UnmarshalJSON implements json.Unmarshaler.
func (a *argument) UnmarshalJSON(text []byte) error {
	if len(text) > 0 && text[0] == '{' {
		var coded struct {
			B64 *[]byte `json:"b64"`
		}
		if err := json.Unmarshal(text, &coded); err != nil {
			return err
		}
		if coded.B64 == nil {
			return errors.New(`an argument must be a string or {"b64": "..."}`)
		}
		*a = *coded.B64
		return nil
	}
	var plain *string
	if err := json.Unmarshal(text, &plain); err != nil {
		return err
	}
	if plain == nil {
		return errors.New(`an argument must be a string or {"b64": "..."}`)
	}
	// Invalid UTF-8 is decoded as U+FFFD. Storing that would silently change the bytes.
	const lost = "\uFFFD"
	*a = argument(*plain)
	if bytes.Contains(*a, []byte(lost)) && !bytes.Contains(text, []byte(lost)) && !bytes.Contains(bytes.ToLower(text), []byte(`\ufffd`)) {
		return errors.New("an argument is not valid UTF-8: send its bytes as b64")
	}
	return nil
}

// runRequest is the body of a request to run commands.
type runRequest struct {
	DB       int      `json:"db"`
	Changes  bool     `json:"changes"`
	Node     string   `json:"node"` // empty means this node
	Commands commands `json:"commands"`
}

// commands enforces maxCommands and maxArgs while it is decoded.
type commands []arguments

var (
	errManyCommands  = errors.New("a request is limited to " + strconv.Itoa(maxCommands) + " commands")
	errManyArguments = errors.New("the commands of a request are limited to " + strconv.Itoa(maxArgs) + " arguments")
)

// UnmarshalJSON implements json.Unmarshaler.
func (c *commands) UnmarshalJSON(text []byte) error {
	*c = nil
	in := json.NewDecoder(bytes.NewReader(text))
	if err := expectArray(in); err != nil {
		return err
	}
	for n := 0; in.More(); {
		if len(*c) == maxCommands {
			return errManyCommands
		}
		args, err := decodeArguments(in, maxArgs-n)
		if err != nil {
			return err
		}
		n += len(args)
		*c = append(*c, args)
	}
	return nil
}

// arguments is one command. It enforces maxArgs while it is decoded.
type arguments [][]byte

// UnmarshalJSON implements json.Unmarshaler.
func (a *arguments) UnmarshalJSON(text []byte) (err error) {
	*a, err = decodeArguments(json.NewDecoder(bytes.NewReader(text)), maxArgs)
	return err
}

// decodeArguments reads an array of at most limit arguments.
func decodeArguments(in *json.Decoder, limit int) (args arguments, err error) {
	if err := expectArray(in); err != nil {
		return nil, err
	}
	for in.More() {
		if len(args) == limit {
			return nil, errManyArguments
		}
		var a argument
		if err := in.Decode(&a); err != nil {
			return nil, err
		}
		args = append(args, a)
	}
	_, err = in.Token() // the end of the array
	return args, err
}

// expectArray reads the start of a JSON array.
func expectArray(in *json.Decoder) error {
	if t, err := in.Token(); err != nil || t != json.Delim('[') {
		return errors.New("commands must be an array of arrays of arguments")
	}
	return nil
}

// call is one command of a request, and its result.
type call struct {
	args  [][]byte
	reply []byte // JSON
	fault string // the text of an error reply
	took  time.Duration
	done  bool
}

// fail completes a call with an error.
func (x *call) fail(fault string) { x.fault, x.done = fault, true }

// limitRuns returns a handler that calls do for at most maxRuns requests at a time.
func (c *Console) limitRuns(do loginHandler) loginHandler {
	return func(w http.ResponseWriter, r *http.Request, who *login) {
		select {
		case c.runs <- struct{}{}:
			defer func() { <-c.runs }()
			do(w, r, who)
		case <-r.Context().Done():
			refuse(w, http.StatusServiceUnavailable, "too many concurrent requests")
		}
	}
}

// run runs commands in order as the login's user, and responds with all replies.
func (c *Console) run(w http.ResponseWriter, r *http.Request, who *login) {
	var a runRequest
	if !readJSON(w, r, maxRequestBytes, &a) {
		return
	}
	calls := make([]call, len(a.Commands))
	var list []*call
	clean := true // the commands leave no state in the session
	for i, args := range a.Commands {
		x := &calls[i]
		x.args = args
		if why := c.checkCommand(x.args, a.Changes); why != "" {
			x.fail(errorPrefix + why)
			continue
		}
		clean = clean && c.isStateless(x.args)
		list = append(list, x)
	}
	if len(list) < len(calls) && slices.ContainsFunc(list, c.isExec) {
		c.discardTransaction(list)
		list = nil
	}
	b := batch{console: c, who: who, left: maxRepliesBytes}
	if a.Node != "" && a.Node != c.Host.Node.Member.ID.Node {
		list = b.forwardKeyless(r.Context(), a.Node, list)
	}
	if len(list) > 0 {
		line, denied, err := c.acquireLine(r.Context(), who, a.DB)
		switch {
		case err != nil:
			refuseWithoutLine(w, who, err)
			return
		case denied != "":
			for _, x := range list {
				x.fail(denied)
			}
		case b.run(r.Context(), line, list) && clean:
			who.put(line)
		default:
			line.close()
		}
	}
	send(w, http.StatusOK, encodeReplies(calls))
}

func (c *Console) isExec(x *call) bool {
	e := c.Host.Table.Called(x.args)
	return e != nil && e.Name == "exec"
}

// discardTransaction completes the calls of a transaction from which the console has removed a command, without running them.
func (c *Console) discardTransaction(list []*call) {
	for _, x := range list {
		if c.isExec(x) {
			x.fail("EXECABORT Transaction discarded because of previous errors.")
		} else {
			x.reply, x.done = []byte("null"), true
		}
	}
}

// refuseWithoutLine responds to a request for which no line could be opened.
func refuseWithoutLine(w http.ResponseWriter, who *login, err error) {
	if who.in.User() == nil {
		refuse(w, http.StatusUnauthorized, notLoggedIn)
	} else {
		refuse(w, http.StatusServiceUnavailable, err.Error())
	}
}

// encodeReplies returns the response body for calls.
func encodeReplies(calls []call) []byte {
	size := 64
	for i := range calls {
		size += len(calls[i].reply) + len(calls[i].fault) + 32
	}
	out := append(make([]byte, 0, size), `{"replies":[`...)
	for i := range calls {
		if i > 0 {
			out = append(out, ',')
		}
		if x := &calls[i]; x.fault != "" {
			out = append(append(append(out, `{"error":`...), quoted(x.fault)...), '}')
		} else {
			out = append(out, x.reply...)
		}
	}
	out = append(out, `],"took":[`...)
	for i := range calls {
		if i > 0 {
			out = append(out, ',')
		}
		out = strconv.AppendFloat(out, float64(calls[i].took.Microseconds())/1000, 'f', -1, 64)
	}
	return append(out, "]}"...)
}

// irregularReplies lists the commands after which the server sends several replies or none, so that replies could not
// be matched to commands.
var irregularReplies = map[string]bool{"monitor": true, "sync": true, "psync": true, "replconf": true, "client|reply": true}

// guardsLaterCommands lists the commands that change what the connection's later commands do to the data. Those would run
// without that effect, because a connection's state ends with its request.
var guardsLaterCommands = map[string]bool{"watch": true, "script|debug": true, "client|import-source": true}

// checkCommand returns the reason why the console does not run a command, or "". Unknown commands and wrong arities are
// left for the server to reject.
func (c *Console) checkCommand(args [][]byte, changes bool) string {
	if len(args) == 0 {
		return "empty command"
	}
	e := c.Host.Table.Called(args)
	if e == nil || !e.Descriptor.ArityOK(len(args)) {
		return ""
	}
	desc := e.Descriptor
	_, waits := command.WantsEntries(desc, args)
	switch {
	case desc.Flags&command.NoAuth != 0:
		return e.Name + " is not available in the console: log in or out on the page"
	case desc.Flags&command.Blocking != 0 && (waits || desc.Group != "stream"):
		return e.Name + " may block, and is not available in the console"
	case irregularReplies[e.Name] || desc.Flags&command.PubSub != 0 && e.Own != nil && e.Own.Subscribed:
		return e.Name + " does not return exactly one reply, and is not available in the console"
	case guardsLaterCommands[e.Name]:
		return e.Name + " needs a lasting connection, and is not available in the console: use redis-cli"
	case !changes && !e.OnlyTells(args):
		return "changes are off"
	}
	return ""
}

// isStateless reports whether a command leaves the session's state unchanged.
func (c *Console) isStateless(args [][]byte) bool {
	e := c.Host.Table.Called(args)
	return e == nil || e.Own == nil || e.OnlyTells(args) && !e.Descriptor.Has(command.SelectsDatabase)
}

// batch is the state of one request while its calls run.
type batch struct {
	console *Console
	who     *login
	left    int // remaining budget for replies, in bytes
}

// run runs the calls and follows redirections. It returns false if the line has become unusable.
func (b *batch) run(ctx context.Context, l *line, list []*call) bool {
	for try := 1; ; try++ {
		err := l.withContext(ctx, func() error { return b.pipeline(l, list) })
		b.failUnanswered(ctx, list, err)
		if err != nil {
			return false
		}
		if list = b.followRedirects(ctx, list); len(list) == 0 || try == maxRedirects { // the last error is returned
			return true
		}
		sleep(ctx, redirectDelay) // the slot is migrating, or the shard has no leader yet
	}
}

// pipeline sends calls on a line and stores their replies.
func (b *batch) pipeline(l *line, list []*call) error {
	commands := make([][][]byte, len(list))
	for i, x := range list {
		commands[i] = x.args
	}
	begun := time.Now()
	return l.pipeline(commands, func(i int) (err error) {
		x, r := list[i], replies{in: l.in}
		if x.fault, err = r.next(max(b.left, minReplyBytes)); err != nil {
			return err
		}
		now := time.Now()
		x.reply, x.took, x.done = r.out, now.Sub(begun), true
		begun = now
		b.left -= len(x.reply)
		return nil
	})
}

// failUnanswered completes the calls that have no reply, if err is not nil.
func (b *batch) failUnanswered(ctx context.Context, list []*call, err error) {
	if err == nil {
		return
	}
	why := "the server closed the connection"
	if ctx.Err() != nil && b.console.ctx.Err() == nil {
		why = "the time limit of " + requestTimeout.String() + " has passed"
	}
	for _, x := range list {
		if !x.done {
			x.fail(errorPrefix + why + ": the command may or may not have been applied")
		}
	}
}
