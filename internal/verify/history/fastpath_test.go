package history

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"
)

// A writer that has waited behind many readers loses its hold at once, so nothing shows when the hold ended. A
// search would try each subset of the readers.
func TestAWriterThatIsLostAtOnceBehindManyReadersGetsAVerdict(t *testing.T) {
	const readers = 60
	var ops []Op
	for actor := range uint64(readers) {
		granted := 1000 + 100*int64(actor)
		ops = append(ops, shared(ok(Acquire, actor, 10, granted, actor+1)), ok(Release, actor, granted+20, granted+30, 0))
	}
	ops = append(ops, ok(Acquire, readers, 20, 10_000, readers+1), Op{Actor: readers, Action: Lost, Call: 21, Return: 10_010})
	require.NoError(t, Check(Object{Kind: RWLock, Tokens: Increasing}, ops, time.Minute))
}

// With increasing tokens, the order that is tried first is legal exactly if any order is.
func TestIncreasingTokensNeedNoSearch(t *testing.T) {
	for _, kind := range []Kind{Lock, RWLock, Semaphore} {
		object := Object{Kind: kind, Limit: 2, Tokens: Increasing}
		verdicts := make(map[bool]int)
		for seed := range uint64(3000) {
			ops := randomHolds(kind, rand.New(rand.NewPCG(seed, 1)))
			steps, err := toSteps(object, ops)
			require.NoError(t, err)
			whole := object.cut(steps)[0] // It is too short for a cut.
			legal := porcupine.CheckOperations(object.model(whole.from), whole.operations())
			require.Equal(t, legal, object.legalWithoutSearch(whole), "kind %d, seed %d: %v", kind, seed, ops)
			verdicts[legal]++
		}
		require.Greater(t, min(verdicts[true], verdicts[false]), 100, "kind %d has too few legal or illegal histories", kind)
	}
}

// randomHolds returns four holds at distinct times. Half of them end before their acquire returns.
func randomHolds(kind Kind, rng *rand.Rand) (ops []Op) {
	const holds = 4
	times := rng.Perm(3 * holds)
	for actor := range uint64(holds) {
		own := times[3*actor:][:3]
		slices.Sort(own)
		called := 100 * int64(own[0])
		returned := 100 * int64(own[1])
		ended := 100 * int64(own[2])
		if rng.IntN(2) == 0 {
			returned, ended = ended, returned
		}
		grant := ok(Acquire, actor, called, returned, actor+1)
		grant.Shared = kind == RWLock && rng.IntN(2) == 0
		ops = append(ops, grant, Op{Actor: actor, Action: Lost, Call: ended, Return: 10_000})
	}
	return ops
}
