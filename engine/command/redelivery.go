package command

import (
	"encoding/binary"
	"math"
	"slices"
	"sync"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/value"
)

// A client's pop that may be redelivered is logged with a ticket, for example as
//
//	LARDER.RPOP key [count] ticket
//
// It has the reply and the effects of the plain command, and also keeps the elements (keyspace.Unconfirmed). The leader later
// logs one of
//
//	LARDER.CONFIRM key receipt...      deletes the kept elements, and replies with the number of their notes
//	LARDER.REDELIVER key receipt...    moves them back to the key, and replies with their number
//
// Both skip unknown receipts, so they can be repeated. The ticket may be followed, in the same argument, by a popMode, and then by
// the receipt and the key of the client's previous pop, which it confirms. A receipt begins with 0, which is no popMode. The data
// of a note is
//
//	origin (1 byte)   remaining TTL of the key in milliseconds, or 0 (uvarint)   elements in the order of the pop
//
// Each element is a score (8 bytes, 0 in a list), a length (uvarint) and its bytes.

const (
	confirmPops   = internalPrefix + "CONFIRM"
	redeliverPops = internalPrefix + "REDELIVER"
)

var redeliveryCommands = []Command{
	{
		Name: confirmPops, Arity: -3, Flags: Write, Traits: FreesSpace | ignoresStreams, Keys: oneKey(RO), Do: confirm,
		Group: "server", Since: "8.0.0", Summary: "Deletes popped elements that a client has received.",
	},
	{
		Name: redeliverPops, Arity: -3, Flags: Write, Traits: ignoresStreams, Keys: oneKey(RW | Insert), Do: redeliver,
		Group: "server", Since: "8.0.0", Summary: "Returns popped elements that a client may not have received.",
	},
}

// popOrigin is where popped elements came from. Its values are part of the stored format.
type popOrigin byte

const (
	fromHead popOrigin = iota
	fromTail
	fromSortedSet
)

// popMode marks a pop whose ticket has AtMostOnce. Its values are logged.
type popMode byte

const (
	plainAtMostOnce    popMode = 1 // no previous pop follows
	blockingAtMostOnce popMode = 2 // from ConfirmedPopsLevel
)

// ticketedPops lists the commands that can be logged with a ticket.
var ticketedPops = []string{"LPOP", "RPOP", "LMPOP", "ZPOPMIN", "ZPOPMAX", "ZMPOP"}

// maxNoteBytes is the size from which the elements of a pop continue in another note.
const maxNoteBytes = 64 << 10

// ticketedCommands returns the descriptors of the commands that WithTicket produces.
func ticketedCommands(commands []Command) (list []Command) {
	for _, plain := range commands {
		if !slices.Contains(ticketedPops, plain.Name) {
			continue
		}
		logged := plain.loggedForm(internalPrefix)
		logged.Traits |= hasTicket | plain.Traits&FreesSpace
		logged.Arity = plain.Arity - 1
		logged.Do = plain.popAndKeep
		logged.probe = func(tx *keyspace.Tx, args [][]byte) { plain.Try(tx, args[:len(args)-1]) }
		list = append(list, logged)
	}
	return list
}

// TakesTicket reports whether a client's command removes elements from a list or sorted set, and leaves no copy of them.
func (c *Command) TakesTicket() bool {
	if c.blockSpec != nil {
		return slices.Contains(ticketedPops, c.blockSpec.popCommand)
	}
	return slices.Contains(ticketedPops, c.Name)
}

// TakesJobs reports whether a command is one with which a worker waits for jobs: a blocking pop or move, or XREADGROUP.
func (c *Command) TakesJobs() bool {
	return c.Flags&(Blocking|Write) == Blocking|Write && !c.Tried && !c.Builds
}

// KeptPop identifies the notes of one pop in a database. The zero value identifies none.
type KeptPop struct {
	Key     []byte
	Receipt keyspace.Receipt // of the first note
}

// WithTicket returns the logged form of a non-blocking pop that keeps its elements. Without a ticket, it returns its arguments.
func WithTicket(c *Command, args [][]byte, t keyspace.Ticket) (*Command, [][]byte) {
	if t == (keyspace.Ticket{}) {
		return c, args
	}
	return withTicketAfter(c, append(make([][]byte, 0, len(args)+1), args...), t, plainAtMostOnce, &KeptPop{})
}

// withTicketAfter is WithTicket for a pop that also confirms a previous one. mode applies if the ticket has AtMostOnce. It
// reuses the memory of args.
func withTicketAfter(c *Command, args [][]byte, t keyspace.Ticket, mode popMode, previous *KeptPop) (*Command, [][]byte) {
	if t == (keyspace.Ticket{}) {
		return c, args
	}
	text := make([]byte, 0, len(internalPrefix)+len(c.Name)+keyspace.TicketSize+1+len(previous.Receipt)+len(previous.Key))
	text = append(append(text, internalPrefix...), c.Name...)
	name := slices.Clip(text)
	ticket := t.Append(text[len(name):])
	if t.AtMostOnce {
		ticket = append(ticket, byte(mode))
	}
	if previous.Receipt != (keyspace.Receipt{}) && (!t.AtMostOnce || mode == blockingAtMostOnce) {
		ticket = append(append(ticket, previous.Receipt[:]...), previous.Key...)
	}
	args[0] = name
	return Lookup(name), append(args, ticket)
}

// parseTicketArg decodes the last argument of a result of withTicketAfter. mode is 0 unless the ticket has AtMostOnce.
func parseTicketArg(arg []byte) (t keyspace.Ticket, mode popMode, previous KeptPop, ok bool) {
	if len(arg) < keyspace.TicketSize {
		return t, 0, previous, false
	}
	t, _ = keyspace.ParseTicket(arg[:keyspace.TicketSize])
	rest := arg[keyspace.TicketSize:]
	if len(rest) > 0 && rest[0] != 0 {
		t.AtMostOnce, mode, rest = true, popMode(rest[0]), rest[1:]
	}
	if n := len(previous.Receipt); len(rest) >= n {
		previous, rest = KeptPop{Key: rest[n:], Receipt: keyspace.Receipt(rest)}, nil
	}
	return t, mode, previous, len(rest) == 0 && mode <= blockingAtMostOnce
}

// confirm deletes the notes of the pop, unless another shard is taking over its key.
func (p *KeptPop) confirm(tx *keyspace.Tx) {
	if p.Receipt == (keyspace.Receipt{}) || !tx.Owns(p.Key) {
		return
	}
	note := keyspace.Unconfirmed{DB: tx.DB(), Key: string(p.Key), Receipt: p.Receipt}
	for tx.DeleteUnconfirmed(note) >= maxNoteBytes { // a shorter note is the last one
		note.Receipt = note.Receipt.Next()
	}
}

// ConfirmArgs returns the command that deletes kept elements of a key.
func ConfirmArgs(key string, receipts []keyspace.Receipt) [][]byte {
	return receiptArgs(confirmPops, key, receipts)
}

// RedeliverArgs returns the command that moves kept elements back to their key. The last receipt is handled last, so its
// elements are popped first.
func RedeliverArgs(key string, receipts []keyspace.Receipt) [][]byte {
	return receiptArgs(redeliverPops, key, receipts)
}

func receiptArgs(name, key string, receipts []keyspace.Receipt) [][]byte {
	args := [][]byte{[]byte(name), []byte(key)}
	for i := range receipts {
		args = append(args, receipts[i][:])
	}
	return args
}

// popAndKeep is the handler of the logged form of the pop c.
func (c *Command) popAndKeep(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	ticket, mode, previous, ok := parseTicketArg(args[len(args)-1])
	if !ok {
		w.Error(reply.Syntax)
		return
	}
	previous.confirm(tx)
	args = args[:len(args)-1]
	key, ttl := c.popSource(tx, args)
	popped := popRecorders.Get().(*popRecorder)
	defer popped.recycle()
	popped.Writer, popped.tx, popped.skipsKey, popped.scored = w, tx, c.Flags&MovableKeys != 0, c.Group == "sorted-set"
	popped.first = binary.AppendUvarint(popped.room[:1], uint64(ttl))
	headerSize := len(popped.first)
	c.Do(tx, args, popped)
	if len(popped.first) == headerSize {
		return
	}
	if mode != plainAtMostOnce {
		tx.NoteQueue()
	} else if tx.Level() < ConfirmedPopsLevel { // blocking pops have that mode too
		tx.NoteTakenJob()
	}
	note := keyspace.Unconfirmed{DB: tx.DB(), Key: string(key), Receipt: tx.NewReceipt(ticket, 0)}
	if a, ok := w.(*Answer); ok && a.kept != nil {
		*a.kept = KeptPop{Key: a.key, Receipt: note.Receipt}
	}
	data := popped.first
	data[0] = byte(c.popOrigin(args))
	tx.PutUnconfirmed(note, data)
	if popped.rest == nil {
		return
	}
	data = data[:headerSize]
	left := popped.rest.Len()
	for element, score := range popped.rest.all() {
		data = appendPopped(data, element, score)
		left--
		if left == 0 || len(data) >= maxNoteBytes {
			note.Receipt = note.Receipt.Next()
			tx.PutUnconfirmed(note, data)
			data = data[:headerSize]
		}
	}
}

// appendPopped appends an element to the data of a note.
func appendPopped(data, element []byte, score float64) []byte {
	data = binary.LittleEndian.AppendUint64(data, math.Float64bits(score))
	return append(binary.AppendUvarint(data, uint64(len(element))), element...)
}

// popSource returns the key from which a pop will take elements, and its remaining TTL, or 0.
func (c *Command) popSource(tx *keyspace.Tx, args [][]byte) (key []byte, ttl int64) {
	positions, _ := c.KeyPositions(args, nil) // the handler reports invalid arguments
	for _, i := range positions {
		switch e, exists := tx.Peek(tx.DB(), args[i]); {
		case exists && e.Expire != 0:
			return args[i], max(e.Expire-tx.Now(), 1)
		case exists:
			return args[i], 0
		}
	}
	return nil, 0
}

// popOrigin returns the origin of the elements of a pop with valid arguments.
func (c *Command) popOrigin(args [][]byte) popOrigin {
	switch c.Name {
	case "LPOP":
		return fromHead
	case "RPOP":
		return fromTail
	case "LMPOP":
		if _, rest, _ := numKeysArgs(reply.Discard, args[1:]); isWord(rest[0], "LEFT") {
			return fromHead
		}
		return fromTail
	}
	return fromSortedSet
}

// popRecorder copies the elements from the reply of a pop. They cannot be stored yet, because the handler holds slices of
// the front.
type popRecorder struct {
	reply.Writer
	tx       *keyspace.Tx
	first    []byte      // the data of the first note
	room     [2048]byte  // holds it if it is short
	rest     *scoredList // the elements of the other notes; nil if there are none
	skipsKey bool        // the next string is the key
	scored   bool        // a score follows each string
	member   []byte      // waits for its score
}

var popRecorders = sync.Pool{New: func() any { return new(popRecorder) }}

func (p *popRecorder) recycle() {
	p.Writer, p.tx, p.first, p.rest, p.member = nil, nil, nil, nil, nil
	popRecorders.Put(p)
}

func (p *popRecorder) add(element []byte, score float64) {
	if len(p.first) < maxNoteBytes {
		p.first = appendPopped(p.first, element, score)
		return
	}
	if p.rest == nil {
		p.rest = new(newListInOrder(p.tx))
	}
	p.rest.add(element, score)
}

// Bulk implements reply.Writer.
func (p *popRecorder) Bulk(b []byte) {
	switch {
	case p.skipsKey:
		p.skipsKey = false
	case p.scored:
		p.member = append(p.member[:0], b...)
	default:
		p.add(b, 0)
	}
	p.Writer.Bulk(b)
}

// Double implements reply.Writer.
func (p *popRecorder) Double(score float64) {
	p.add(p.member, score)
	p.Writer.Double(score)
}

// namedNotes returns the notes that the arguments of LARDER.CONFIRM or LARDER.REDELIVER name. There are none if the shard does not
// own the key: its next owner resolves them.
func namedNotes(tx *keyspace.Tx, args [][]byte) (notes []keyspace.Unconfirmed) {
	if !tx.Owns(args[1]) {
		return nil
	}
	key := string(args[1])
	for _, arg := range args[2:] {
		if len(arg) == len(keyspace.Receipt{}) {
			notes = append(notes, keyspace.Unconfirmed{DB: tx.DB(), Key: key, Receipt: keyspace.Receipt(arg)})
		}
	}
	return notes
}

func confirm(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	deleted := 0
	for _, note := range namedNotes(tx, args) {
		if tx.DeleteUnconfirmed(note) > 0 {
			deleted++
		}
		tx.Recycle()
	}
	w.Int(int64(deleted))
}

func redeliver(tx *keyspace.Tx, args [][]byte, w reply.Writer) {
	returned := 0
	for _, note := range namedNotes(tx, args) {
		if data, found := tx.UnconfirmedData(note); found {
			n, refusal := pushBack(tx, args[1], data)
			if refusal != "" { // by a full feed; the remaining notes stay
				break
			}
			returned += n
		}
		tx.DeleteUnconfirmed(note)
		tx.Recycle()
	}
	w.Int(int64(returned))
}

// pushBack adds the elements of a note to key, and returns their number. It runs ordinary commands, so that events, feeds and
// Redis replicas follow. It drops the elements if a value of another type has replaced the key.
func pushBack(tx *keyspace.Tx, key, data []byte) (n int, refusal string) {
	origin, ttl, elements := decodePopped(data)
	kind, args := value.List, [][]byte{[]byte("LPUSH"), key}
	switch origin {
	case fromTail:
		args[0] = []byte("RPUSH")
	case fromSortedSet: // a member that has been added again keeps its new score
		kind, args = value.ZSet, [][]byte{[]byte("ZADD"), key, []byte("NX")}
	}
	existing := tx.Kind(tx.DB(), key)
	if len(elements) == 0 || existing != kind && existing != value.None {
		return 0, ""
	}
	for _, e := range slices.Backward(elements) {
		if kind == value.ZSet {
			args = append(args, reply.AppendDouble(nil, e.score))
		}
		args = append(args, e.member)
	}
	outcome := &errorRecorder{Writer: reply.Discard}
	Lookup(args[0]).Run(tx, args, outcome)
	if outcome.message != "" {
		return 0, outcome.message
	}
	if existing == value.None && ttl > 0 {
		expire := [][]byte{[]byte("PEXPIRE"), key, decimal(ttl)}
		Lookup(expire[0]).Run(tx, expire, reply.Discard)
	}
	return len(elements), ""
}

// decodePopped decodes the data of a note. It stops at the first malformed field.
func decodePopped(data []byte) (origin popOrigin, ttl int64, elements []scoredMember) {
	if len(data) == 0 {
		return 0, 0, nil
	}
	millis, n := binary.Uvarint(data[1:])
	if n <= 0 {
		return 0, 0, nil
	}
	for rest := data[1+n:]; len(rest) > scoreSize; {
		score := math.Float64frombits(binary.LittleEndian.Uint64(rest))
		size, n := binary.Uvarint(rest[scoreSize:])
		if n <= 0 || size > uint64(len(rest)-scoreSize-n) {
			break
		}
		rest = rest[scoreSize+n:]
		elements, rest = append(elements, scoredMember{rest[:size], score}), rest[size:]
	}
	return popOrigin(data[0]), int64(millis), elements
}

// errorRecorder is a reply.Writer that keeps an error.
type errorRecorder struct {
	reply.Writer
	message string
}

// Error implements reply.Writer.
func (e *errorRecorder) Error(msg string) { e.message = msg }
