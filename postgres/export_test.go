package postgres

import "github.com/distlock/distlock-go/core"

// BaseKey is the key of an object, or of permit 0 of a semaphore.
func BaseKey(kind core.Kind, name string) int64 { return hashKey("", kind, name, "") }

// GateKeys returns the keys of a semaphore's gate, and of the gate for one limit.
func GateKeys(name string, limit int) (gate, ofLimit int64) {
	k := hashedKeys("", core.KindSemaphore, name)
	return k.Gate, k.LimitGate(limit).Value
}
