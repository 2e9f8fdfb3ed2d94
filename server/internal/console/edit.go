package console

import (
	"crypto/rand"
	_ "embed"
	"net/http"
	"slices"
	"strconv"

	"github.com/larder-db/larder/engine/command"
	"github.com/larder-db/larder/server/session"
)

// An edit is one command, and the state that the user has seen. The comparison and the write are atomic: for a key they
// are one script, and for users and databases one change of the cluster metadata. WATCH would not do, because it fails
// on any write, so that no field of a busy hash could be edited.

var (
	//go:embed digest.lua
	digestFunction string
	//go:embed edit.lua
	editBody string

	digestScript = digestFunction + "return digest(KEYS[1])"
	editScript   = digestFunction + editBody
)

// comparingCommands are the server commands whose handlers compare session.Client.Seen.
var comparingCommands = []string{"acl|setuser", "acl|deluser", "db.config"}

// editRequest is the body of a request for an edit.
type editRequest struct {
	DB      int       `json:"db"`
	Changes bool      `json:"changes"`
	Command arguments `json:"command"`
	Seen    seenState `json:"seen"`
}

// seenState is the state that an edit requires. That of a key is its Type, and optionally its Digest, or the Value that the
// command Read returns, or the length of an array. That of a user is its line in ACL LIST, and that of a database its
// MAXBYTES and POLICY, as options of DB.CONFIG.
type seenState struct {
	Type   string    `json:"type"`
	Digest string    `json:"digest"` // from Console.digest
	Read   arguments `json:"read"`
	Value  *argument `json:"value"` // nil for a null reply, or for a user that does not exist
}

// edit runs a command if its object has the state that the user has seen. It responds as run does.
func (c *Console) edit(w http.ResponseWriter, r *http.Request, who *login) {
	var a editRequest
	if !readJSON(w, r, maxRequestBytes, &a) {
		return
	}
	if why := c.checkEdit(&a); why != "" {
		send(w, http.StatusOK, encodeReplies([]call{{fault: errorPrefix + why}}))
		return
	}
	edit := &session.Edit{Command: a.Command}
	if a.Seen.Value != nil {
		edit.Seen = string(*a.Seen.Value)
	}
	args := a.Command
	if c.Host.Table.Called(a.Command).Own == nil {
		args = a.script(edit.Seen)
	}
	c.runAs(w, r, who, a.DB, args, edit)
}

// digest responds, as run does, with the seenState.Digest of a key. It counts as DUMP.
func (c *Console) digest(w http.ResponseWriter, r *http.Request, who *login) {
	var a struct {
		DB  int      `json:"db"`
		Key argument `json:"key"`
	}
	if readJSON(w, r, maxRequestBytes, &a) {
		key := string(a.Key)
		c.runAs(w, r, who, a.DB, toArgs("EVAL_RO", digestScript, "1", key), &session.Edit{Command: toArgs("DUMP", key)})
	}
}

// runAs runs args on a connection for edit, and sends the response.
func (c *Console) runAs(w http.ResponseWriter, r *http.Request, who *login, db int, args [][]byte, edit *session.Edit) {
	calls := []call{{args: args}}
	x := &calls[0]
	l, denied, err := c.openLine(r.Context(), who, db, edit)
	defer l.close()
	switch {
	case err != nil:
		refuseWithoutLine(w, who, err)
		return
	case denied != "":
		x.fail(denied)
	default:
		b := batch{console: c, who: who, left: maxRepliesBytes}
		b.run(r.Context(), l, []*call{x})
	}
	send(w, http.StatusOK, encodeReplies(calls))
}

// checkEdit returns the reason why a request is no valid edit, or "".
func (c *Console) checkEdit(a *editRequest) string {
	if why := c.checkCommand(a.Command, a.Changes); why != "" {
		return why
	}
	e := c.Host.Table.Called(a.Command)
	switch {
	case e != nil && slices.Contains(comparingCommands, e.Name):
		return ""
	case !c.isOnOneKey(a.Command) || e.Descriptor.Flags&command.Write == 0:
		return "an edit must change one key, a user, or the settings of a database"
	case a.Seen.Type == "":
		return "an edit of a key must name the type that the user has seen"
	case len(a.Seen.Read) == 0:
		return ""
	case !c.isOnOneKey(a.Seen.Read) || !c.Host.Table.Called(a.Seen.Read).OnlyTells(a.Seen.Read),
		!slices.Equal(a.Seen.Read[1], a.Command[1]):
		return "the comparison of an edit must only read the edited key"
	}
	return ""
}

// isOnOneKey reports whether args is a data command whose first argument is its only key.
func (c *Console) isOnOneKey(args [][]byte) bool {
	e := c.Host.Table.Called(args)
	if e == nil || e.Own != nil || !e.Descriptor.ArityOK(len(args)) {
		return false
	}
	positions, _ := e.Descriptor.KeyPositions(args, nil)
	return slices.Equal(positions, []int{1})
}

// script returns the call of editScript for the edit of a key.
func (a *editRequest) script(seenValue string) [][]byte {
	hasValue := "0"
	if a.Seen.Value != nil {
		hasValue = "1"
	}
	key, marker := string(a.Command[1]), "deleted "+rand.Text()
	head := toArgs("EVAL", editScript, "1", key, a.Seen.Type, a.Seen.Digest, hasValue, seenValue, marker, strconv.Itoa(len(a.Seen.Read)))
	return slices.Concat(head, a.Seen.Read, a.Command)
}
