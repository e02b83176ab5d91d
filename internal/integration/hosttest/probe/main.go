// Command probe is a long-lived program that uses file locks in the directory DISTLOCK_URL.
//
//	probe contend N  takes each kind of object a few times, as the actors 2N and 2N+1, and prints each call and each return as a history.Op
//	probe obey FILE  follows the commands that are appended to FILE, and prints the error of each
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/verify/history"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func open() core.Provider {
	return must(distlock.Open(context.Background(), os.Getenv("DISTLOCK_URL")))
}

func main() {
	if os.Args[1] == "obey" {
		obey(open(), os.Args[2])
	}
	var actors sync.WaitGroup
	for i := range uint64(2) {
		actors.Go(func() { contend(open(), 2*must(strconv.ParseUint(os.Args[2], 10, 32))+i) })
	}
	actors.Wait()
}

func contend(p core.Provider, actor uint64) {
	defer p.Close()
	const holds = 6
	for range holds {
		hold(p.NewLock("x"), history.Op{Object: 0, Actor: actor})
	}
	for range holds / 2 {
		hold(core.Reader(p.NewRWLock("x")), history.Op{Object: 1, Actor: actor, Shared: true})
		hold(core.Writer(p.NewRWLock("x")), history.Op{Object: 1, Actor: actor})
	}
	for range holds {
		hold(p.NewSemaphore("x", 2), history.Op{Object: 2, Actor: actor})
	}
}

// hold acquires and releases an object. In between, the holder of object 0 increments its value.
func hold(lock core.Lock, of history.Op) {
	ctx := context.Background()
	record := func(action history.Action, call func(*history.Op)) {
		op := history.Op{Object: of.Object, Actor: of.Actor, Action: action, Outcome: history.OK}
		fmt.Printf("%s\n", must(json.Marshal(op)))
		call(&op)
		fmt.Printf("%s\n", must(json.Marshal(op)))
	}
	var h core.Handle
	record(history.Acquire, func(op *history.Op) {
		h = must(lock.Acquire(ctx))
		op.Shared = of.Shared
		op.Token = h.Token()
	})
	if of.Object == 0 {
		var count uint64
		record(history.ReadValue, func(op *history.Op) {
			value := must(core.ReadValue(ctx, lock))
			count = must(strconv.ParseUint("0"+value.Text, 10, 64))
			op.Value = count
			op.Token = value.Token
		})
		record(history.WriteValue, func(op *history.Op) {
			op.Value = count + 1
			op.Token = h.Token()
			must(0, core.WriteValue(ctx, h, strconv.FormatUint(op.Value, 10)))
		})
	}
	time.Sleep(100 * time.Millisecond)
	record(history.Release, func(*history.Op) { must(0, h.Release(ctx)) })
	time.Sleep(rand.N(300 * time.Millisecond))
}

// obey never returns. A command is a verb and the name of a lock.
func obey(p core.Provider, path string) {
	ctx := context.Background()
	handles := make(map[string]core.Handle)
	for done := 0; ; time.Sleep(200 * time.Millisecond) {
		commands := strings.Split(string(must(os.ReadFile(path))), "\n")
		for ; done < len(commands)-1; done++ {
			var err error
			switch verb, name, _ := strings.Cut(commands[done], " "); verb {
			case "try":
				handles[name], err = p.NewLock(name).TryAcquire(ctx)
			case "wait":
				handles[name], err = p.NewLock(name).Acquire(ctx)
			case "wait-briefly":
				handles[name], err = core.Within(p.NewLock(name), time.Second).Acquire(ctx)
			case "err":
				err = handles[name].Err()
			case "release":
				err = handles[name].Release(ctx)
			}
			fmt.Println("result:", err)
		}
	}
}
