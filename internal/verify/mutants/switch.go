//go:build unix

package mutants

import (
	"bytes"
	"fmt"
)

// mutantEnv is the environment variable that selects the mutant in a test program. If it
// is unset, no mutant is active.
const mutantEnv = "DISTLOCK_MUTANT"

// reachedEnv names a file to which a test program appends the number of each mutant that it reaches.
const reachedEnv = "DISTLOCK_MUTANTS_REACHED"

// switchSource is the source of a file that is added to each package.
const switchSource = `package %s

import (
	"cmp"
	"os"
	"strconv"
	"sync/atomic"
)

var planted, _ = strconv.Atoi(os.Getenv("` + mutantEnv + `"))

var mutantLog, _ = os.OpenFile(os.Getenv("` + reachedEnv + `"), os.O_WRONLY|os.O_APPEND, 0)

var mutantLogged [1 << 16]atomic.Bool

func mutant(n int) bool {
	if mutantLog != nil {
		logMutant(n)
	}
	return n == planted
}

//go:noinline
func logMutant(n int) {
	if !mutantLogged[n].Load() && !mutantLogged[n].Swap(true) {
		mutantLog.WriteString(strconv.Itoa(n) + "\n")
	}
}

// A comparison that is moved by one differs only for equal operands, so no other test reaches its mutant.
func mutantLSS[T cmp.Ordered](n int, a, b T) bool { return a < b || a == b && mutant(n) }
func mutantGTR[T cmp.Ordered](n int, a, b T) bool { return a > b || a == b && mutant(n) }
func mutantLEQ[T cmp.Ordered](n int, a, b T) bool { return a < b || a == b && !mutant(n) }
func mutantGEQ[T cmp.Ordered](n int, a, b T) bool { return a > b || a == b && !mutant(n) }
`

// on returns the expression that is true when the mutant is active.
func on(number int) string { return fmt.Sprintf("mutant(%d)", number) }

// switched returns a source file with the mutants inserted. An outer mutant must come
// before those nested in it.
func switched(src []byte, mutants []Mutant) []byte {
	before, after := make(map[int]string), make(map[int]string)
	src = bytes.Clone(src)
	for _, m := range mutants {
		if at := m.comparison; at != 0 { // The operands become arguments.
			src[at] = ','
			if src[at+1] == '=' {
				src[at+1] = ' '
			}
		}
		before[m.from] += m.before
		after[m.to] = m.after + after[m.to]
	}
	var out bytes.Buffer
	for at, b := range src {
		out.WriteString(after[at] + before[at])
		out.WriteByte(b)
	}
	out.WriteString(after[len(src)])
	return out.Bytes()
}
