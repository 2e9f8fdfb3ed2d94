package script

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// numeric returns a digest of the exact results of the math library.
const numeric = `local s = ''
for _, f in ipairs{'sin', 'cos', 'tan', 'exp', 'log', 'log10', 'atan', 'sinh', 'cosh', 'tanh', 'sqrt'} do
	for i = 1, 300 do s = redis.sha1hex(s .. struct.pack('d', math[f](i * 0.37))) end
end
for i = 1, 300 do s = redis.sha1hex(s .. struct.pack('ddd', i ^ 0.77, math.asin(i / 300), math.fmod(i * 1.1, 0.3))) end
return s`

// objects exposes the serial numbers of objects, and the iteration order of keys that are hashed by them.
const objects = `local t, s = {}, tostring({}) .. tostring(function() end)
for i = 1, 20 do t[{}] = i t[function() end] = i end
for k, v in pairs(t) do s = s .. v .. ' ' end
return s .. collectgarbage('count') .. os.clock()`

// Compares the replies of programs, and the steps and bytes that they use, with files in testdata: answers.txt for entries of level 1, and
// measured.txt for later ones. The log contains scripts, so a replica that replays it must get the same replies and use the same budget,
// with any version of Go or Larder. A change that fails this test needs a new feature level. LARDER_FREEZE=1 adds new programs.
func TestScriptResultsAreFrozen(t *testing.T) {
	measured := tightLimits
	measured.Measured = true
	compareFrozen(t, "testdata/answers.txt", tightLimits)
	compareFrozen(t, "testdata/measured.txt", measured)
}

func compareFrozen(t *testing.T, file string, limits Limits) {
	content, err := os.ReadFile(file)
	if err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
	known := map[string]string{}
	for line := range strings.SplitSeq(strings.TrimSpace(string(content)), "\n") {
		program, answer, _ := strings.Cut(line, " ")
		known[program] = answer
	}
	digest := func(s string) string {
		sum := sha256.Sum256([]byte(s))
		return hex.EncodeToString(sum[:6])
	}
	programs := append(programsOf(t), numeric, objects)
	for seed := range uint64(300) {
		programs = append(programs, program(seed))
	}
	s := NewState(stubHost{[]byte("value")})
	var lines []string
	for _, source := range programs {
		// The budget is part of the result, because it is too small for some programs.
		answer := eval(s, source, limits, []string{"key1", "key2"}, []string{"arg1", "2", "3.5", ""})
		name, got := digest(source), digest(answer)
		if !strings.HasPrefix(answer, "-ERR Error compiling") {
			got += fmt.Sprintf(" %d %d", s.Steps(), s.allocated())
		}
		lines = append(lines, name+" "+got)
		switch want, ok := known[name]; {
		case !ok && os.Getenv("LARDER_FREEZE") == "":
			t.Errorf("a new program: run the test with LARDER_FREEZE=1\n%.200s", source)
		case ok && got != want:
			t.Errorf("the reply or the costs have changed: got %s, want %s; the reply is %.300q\n%s", got, want, answer, source)
		}
	}
	if os.Getenv("LARDER_FREEZE") != "" && !t.Failed() {
		slices.Sort(lines)
		if err := os.WriteFile(file, []byte(strings.Join(slices.Compact(lines), "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
