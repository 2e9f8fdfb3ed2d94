package origin

import (
	"strconv"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
)

// Command describes a forwarded client to the leader: its user, address, protocol and so on. A node sends it
// before the client's first command and after each change. The arguments are name-value pairs. The leader ignores
// unknown names, so nodes of different releases can forward to each other.
// The absence of a new field must mean the behavior from before the field existed.
const Command = "LARDER.CLIENT"

// Introduction is the description of a client that Command carries.
type Introduction struct {
	Addr, Name string
	DB         int
	RESP3      bool
	NoTouch    bool   // CLIENT NO-TOUCH
	User       string // ACL user name; empty for the default user
	Limits     string // restrictions on scripts, in the format of rights.ReadLimits; empty if none
	Importer   bool   // it imports data, which its node has permitted
	Worker     bool   // it may drain a database that has reached its limit
	Console    bool   // it is the web console, whose commands count in no statistics of keys
	Shard      uint32 // the shard that must run the commands; 0 if the node knows of only one

	LocalAddr string // to which the client has connected; empty if it is unknown, and then so are the fields below
	Age       time.Duration
	Role      Role
}

// Role is what a client does on its own node, besides sending commands. It is a flag of CLIENT LIST, or empty.
type Role string

// The roles.
const (
	Subscriber Role = "P"
	Replica    Role = "S"
)

// Encode returns the introduction as a Command with its arguments.
func (x *Introduction) Encode() [][]byte {
	values := [][]byte{[]byte(x.Addr), []byte(x.Name), strconv.AppendInt(nil, int64(x.DB), 10), encodeFlag(x.RESP3), encodeFlag(x.NoTouch)}
	words := [][]byte{[]byte(Command)}
	for i, name := range introductionFields {
		words = append(words, []byte(name), values[i])
	}
	if x.Worker {
		words = append(words, []byte("worker"), encodeFlag(true))
	}
	if x.Console {
		words = append(words, []byte("console"), encodeFlag(true))
	}
	if x.Shard != 0 {
		words = append(words, []byte("shard"), strconv.AppendUint(nil, uint64(x.Shard), 10))
	}
	if x.LocalAddr != "" {
		age := strconv.AppendInt(nil, x.Age.Milliseconds(), 10)
		words = append(words, []byte("laddr"), []byte(x.LocalAddr), []byte("age"), age, []byte("role"), []byte(x.Role))
	}
	return append(words, []byte("user"), []byte(x.User), []byte("limits"), []byte(x.Limits), []byte("importer"), encodeFlag(x.Importer))
}

func encodeFlag(on bool) []byte {
	if on {
		return []byte("1")
	}
	return []byte("0")
}

// introductionFields names the fields that every introduction has. If it has no others, 0.14.0 sends only their values.
var introductionFields = [...]string{"addr", "name", "db", "resp3", "no-touch"}

// ParseIntroduction parses a Command. It returns false if the command is malformed, which Larder nodes never
// cause.
func ParseIntroduction(args [][]byte) (x Introduction, ok bool) {
	args = args[1:]
	if len(args) == len(introductionFields) {
		for i, name := range introductionFields {
			if !x.setField(name, string(args[i])) {
				return x, false
			}
		}
		return x, true
	}
	for ; len(args) >= 2; args = args[2:] {
		if !x.setField(string(args[0]), string(args[1])) {
			return x, false
		}
	}
	return x, len(args) == 0
}

// setField sets the named field and ignores unknown names. It returns false if the value is invalid.
func (x *Introduction) setField(name, value string) bool {
	switch name {
	case "addr":
		x.Addr = value
	case "name":
		x.Name = value
	case "db":
		db, err := strconv.Atoi(value)
		x.DB = db
		return err == nil && db >= 0 && db < keyspace.Databases
	case "shard":
		id, err := strconv.ParseUint(value, 10, 32)
		x.Shard = uint32(id)
		return err == nil
	case "laddr":
		x.LocalAddr = value
	case "age":
		milliseconds, err := strconv.ParseInt(value, 10, 44)
		x.Age = time.Duration(milliseconds) * time.Millisecond
		return err == nil
	case "role":
		x.Role = Role(value)
	case "resp3":
		x.RESP3 = value == "1"
	case "no-touch":
		x.NoTouch = value == "1"
	case "user":
		x.User = value
	case "limits":
		x.Limits = value
	case "worker":
		x.Worker = value == "1"
	case "console":
		x.Console = value == "1"
	case "importer":
		x.Importer = value == "1"
	}
	return true
}
