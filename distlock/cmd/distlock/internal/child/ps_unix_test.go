//go:build unix

package child

import (
	"slices"
	"testing"
)

const processTable = `    0     0     0 DLs  kernel
    1     0     1 ILs  init
   70     1    60 S+   /Applications/My App
   71    70    60 Z    <defunct>
`

func TestTheKernelAndZombiesAreNotListed(t *testing.T) {
	want := []process{{pid: 1, group: 1, name: "init"}, {pid: 70, parent: 1, group: 60, name: "/Applications/My App"}}
	if got := parseProcesses(processTable); !slices.Equal(got, want) {
		t.Errorf("the processes are %v, want %v", got, want)
	}
}

func FuzzProcessTable(f *testing.F) {
	f.Add(processTable)
	f.Fuzz(func(t *testing.T, table string) {
		for _, p := range parseProcesses(table) {
			if p.pid <= 0 {
				t.Errorf("%d is no process ID", p.pid)
			}
		}
	})
}
