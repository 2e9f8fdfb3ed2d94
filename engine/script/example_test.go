package script_test

import (
	"fmt"

	"github.com/larder-db/larder/engine/reply"
	"github.com/larder-db/larder/engine/script"
)

// store is a host with a few strings.
type store map[string]string

func (s store) Call(args [][]byte, to reply.Writer) {
	switch string(args[0]) {
	case "GET":
		to.BulkString(s[string(args[1])])
	case "DEL":
		delete(s, string(args[1]))
		to.Int(1)
	}
}
func (store) Log(int, string)                        {}
func (store) Allows([][]byte) (allowed, exists bool) { return true, true }

// printer prints an integer reply.
type printer struct{ reply.Writer }

func (printer) Int(n int64) { fmt.Println(n) }

func Example() {
	program, err := script.Compile(`
		if redis.call('GET', KEYS[1]) == ARGV[1] then
			return redis.call('DEL', KEYS[1])
		end
		return 0`, "@user_script")
	if err != nil {
		fmt.Println(err)
		return
	}
	state := script.NewState(store{"lock": "mine"}) // a State can run any number of scripts, one at a time
	limits := script.Limits{Budget: script.Budget{Steps: 1_000_000, Bytes: 64 << 20}}
	for range 2 {
		keys, args := [][]byte{[]byte("lock")}, [][]byte{[]byte("mine")}
		if err := state.Run(program, "its hash", keys, args, limits, printer{reply.Discard}); err != nil {
			fmt.Println(err) // the budget is exhausted
		}
	}
	// Output:
	// 1
	// 0
}
