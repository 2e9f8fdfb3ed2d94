package script

import (
	"fmt"
	"strings"
	"testing"

	"github.com/larder-db/larder/engine/reply"
)

// textWriter keeps a reply that is a string or an error.
type textWriter struct {
	reply.Writer
	text string
}

func (w *textWriter) Bulk(b []byte)        { w.text = string(b) }
func (w *textWriter) BulkString(s string)  { w.text = s }
func (w *textWriter) Error(message string) { w.text = message }

// logCounter is a Host for scripts that call no command.
type logCounter struct {
	Host
	logs int
}

func (h *logCounter) Log(int, string) { h.logs++ }

// Replicas keep different images, so a call must have the same result and cost with an image as without one.
func TestImagesOfLibrariesAreInvisible(t *testing.T) {
	const functions = `
		redis.register_function('change', function(_, args)
			count = count + 1
			state.list[#state.list + 1], state['k' .. args[1]], state.name = {args[1]}, count, nil
			table.sort(state.numbers)
			setmetatable(state, {__index = function() return 'meta' end})
			local keys = {}
			for k in pairs(state) do keys[#keys + 1] = k end
			return table.concat(keys, ',') .. count .. #state.list .. state.numbers[1] .. tostring({})
		end)
		redis.register_function{function_name = 'read', callback = function()
			return tostring(state.name) .. tostring(state.absent) .. count .. state.numbers[1] .. tostring(state) .. (words and words() or '')
		end}
		redis.register_function('churn', function()
			for i = 1, 3000 do state.garbage = {string.rep('x', 300) .. i, function() return i end} end
			return state.garbage[1]
		end)
		redis.register_function('fail', function() count = 7 error(state) end)`
	const common = "local count, words, state = 0, nil, {name = 'n' .. 1, list = {}, numbers = {3, 1, 2}}\n"
	for _, c := range []struct {
		name, code string
		hasImage   bool
	}{
		{"small", "", true},
		{"several blocks", "for i = 1, 100 do state.list[i] = {i, name = 'element ' .. i .. ('x'):rep(50)} end", true},
		{"beyond the pools", "for i = 1, 100 do state.list[i] = ('x'):rep(1000) .. i end", true},
		{"deep", "local function f(n) if n > 0 then f(n - 1) end end f(150)", true},
		{"iterator", "words = ('a b c'):gmatch('%a')", false},
		{"log", "redis.log(redis.LOG_NOTICE, 'loaded')", false},
		{"long", "for i = 1, 30000 do count = count + 1 end", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			library, err := Compile(common+c.code+functions, "@library")
			if err != nil {
				t.Fatal(err)
			}
			call := func(s *State, name string, round int, reclaims bool) string {
				host, polls, w := &logCounter{}, 0, &textWriter{Writer: reply.Discard}
				s.host = host
				limits := Limits{Budget: Budget{Steps: 1 << 30, Bytes: 600 << 10}, Measured: true, Reclaims: reclaims, Poll: func() error { polls++; return nil }}
				err := s.RunFunction(library, name, nil, [][]byte{fmt.Append(nil, round)}, limits, w)
				return fmt.Sprint(w.text, " ", err, s.Left(), polls, host.logs)
			}
			reused := NewState(nil)
			for round := range 6 {
				for name := range strings.FieldsSeq("change read churn read fail absent churn") {
					fresh := NewState(nil)
					fresh.images.all = make([]*libraryImage, maxImages) // so that it records none
					for i := range fresh.images.all {
						fresh.images.all[i] = &libraryImage{}
					}
					if got, want := call(reused, name, round, round%2 == 0), call(fresh, name, round, round%2 == 0); got != want {
						t.Fatalf("%s in round %d: %.400s, want %.400s", name, round, got, want)
					}
				}
			}
			if got := reused.images.all[0].isUsable; got != c.hasImage {
				t.Errorf("the image is usable: %v, want %v", got, c.hasImage)
			}
		})
	}
}
