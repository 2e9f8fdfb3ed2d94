package session

import (
	"strconv"
	"time"

	"github.com/larder-db/larder/engine/keyspace"
	"github.com/larder-db/larder/server/acl"
)

// OriginCommand describes a forwarded client to the leader: its user, address, protocol and so on. A node sends it
// before the client's first command and after each change. The arguments are name-value pairs. The leader ignores
// unknown names, so nodes of different releases can forward to each other.
//
// The first release accepts only five values, in a fixed order and without names. That form is sent whenever it
// suffices. The absence of a new field must mean the behavior from before the field existed.
const OriginCommand = "LARDER.CLIENT"

// introduction is the description of a client that OriginCommand carries.
type introduction struct {
	addr, name string
	db         int
	resp3      bool
	noTouch    bool   // CLIENT NO-TOUCH
	user       string // ACL user name; empty for the default user
	limits     string // restrictions on scripts, in the format of rights.ReadLimits; empty if none
	importer   bool   // see session.isImporter
	inCluster  bool   // the node runs in cluster mode, and names the shard; see session.returnsCalls
	worker     bool   // see session.isWorker
	shard      uint32 // the shard that must run the commands; 0 if the node knows of only one

	localAddr string // to which the client has connected; empty if it is unknown, and then so are the fields below
	age       time.Duration
	role      clientRole
}

// Introduce returns the OriginCommand for a connection on which another node runs commands for u, who has authenticated
// on this node. Those commands must have passed Forbids and been translated by Table.Original.
func (t *Table) Introduce(u *acl.User, addr, name string, db int) [][]byte {
	x := introduction{addr: addr, name: name, db: db, resp3: true, limits: t.ScriptLimits(u)}
	if u.Name != acl.DefaultName {
		x.user = u.Name
	}
	return x.encode()
}

// encode returns the introduction as an OriginCommand with its arguments.
func (x *introduction) encode() [][]byte {
	values := [][]byte{[]byte(x.addr), []byte(x.name), strconv.AppendInt(nil, int64(x.db), 10), encodeFlag(x.resp3), encodeFlag(x.noTouch)}
	words := [][]byte{[]byte(OriginCommand)}
	if x.user == "" && x.limits == "" && !x.importer && !x.worker && x.shard == 0 && x.localAddr == "" {
		return append(words, values...)
	}
	for i, name := range introductionFields {
		words = append(words, []byte(name), values[i])
	}
	if x.inCluster {
		words = append(words, []byte("cluster"), encodeFlag(true))
	}
	if x.worker {
		words = append(words, []byte("worker"), encodeFlag(true))
	}
	if x.shard != 0 {
		words = append(words, []byte("shard"), strconv.AppendUint(nil, uint64(x.shard), 10))
	}
	if x.localAddr != "" {
		age := strconv.AppendInt(nil, x.age.Milliseconds(), 10)
		words = append(words, []byte("laddr"), []byte(x.localAddr), []byte("age"), age, []byte("role"), []byte(x.role))
	}
	return append(words, []byte("user"), []byte(x.user), []byte("limits"), []byte(x.limits), []byte("importer"), encodeFlag(x.importer))
}

func encodeFlag(on bool) []byte {
	if on {
		return []byte("1")
	}
	return []byte("0")
}

// introductionFields names the fields of the first release, in positional order.
var introductionFields = [...]string{"addr", "name", "db", "resp3", "no-touch"}

// parseIntroduction parses an OriginCommand. It returns false if the command is malformed, which Larder nodes never
// cause.
func parseIntroduction(args [][]byte) (x introduction, ok bool) {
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
func (x *introduction) setField(name, value string) bool {
	switch name {
	case "addr":
		x.addr = value
	case "name":
		x.name = value
	case "db":
		db, err := strconv.Atoi(value)
		x.db = db
		return err == nil && db >= 0 && db < keyspace.Databases
	case "shard":
		id, err := strconv.ParseUint(value, 10, 32)
		x.shard = uint32(id)
		return err == nil
	case "laddr":
		x.localAddr = value
	case "age":
		milliseconds, err := strconv.ParseInt(value, 10, 44)
		x.age = time.Duration(milliseconds) * time.Millisecond
		return err == nil
	case "role":
		x.role = clientRole(value)
	case "resp3":
		x.resp3 = value == "1"
	case "no-touch":
		x.noTouch = value == "1"
	case "user":
		x.user = value
	case "limits":
		x.limits = value
	case "cluster":
		x.inCluster = value == "1"
	case "worker":
		x.worker = value == "1"
	case "importer":
		x.importer = value == "1"
	}
	return true
}
