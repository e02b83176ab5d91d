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
	"os"
	"strconv"
	"sync/atomic"
)

var planted, _ = strconv.Atoi(os.Getenv("` + mutantEnv + `"))

var mutantLog, _ = os.OpenFile(os.Getenv("` + reachedEnv + `"), os.O_WRONLY|os.O_APPEND, 0)

var mutantLogged [1 << 14]atomic.Bool

func mutant(n int) bool {
	if mutantLog != nil && n < len(mutantLogged) && !mutantLogged[n].Swap(true) {
		mutantLog.WriteString(strconv.Itoa(n) + "\n")
	}
	return n == planted
}
`

// on returns the expression that is true when the mutant is active.
func on(number int) string { return fmt.Sprintf("mutant(%d)", number) }

// switched returns a source file with the mutants inserted. An outer mutant must come
// before those nested in it.
func switched(src []byte, mutants []Mutant) []byte {
	before, after := make(map[int]string), make(map[int]string)
	for _, m := range mutants {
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
