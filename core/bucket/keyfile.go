package bucket

import (
	"sync"
	"time"
)

// A KeyFile has a login of type T that an SDK has read from a file, once. Agents write the next temporary key into that file.
type KeyFile[T any] struct {
	// Accept, unless it is nil, reports whether a new login reaches the same locks. Set it before the first use.
	Accept func(login T) bool

	load func() (login T, keys string) // see NewKeyFile

	mu       sync.Mutex
	login    T
	keys     string    // from which login was made
	replaced time.Time // when Reload last found other keys
}

// lateRejections is for how long a rejection may still be the reply to a request with the previous keys.
const lateRejections = 10 * time.Second

// NewKeyFile returns a file with a login and the keys from which that was made, in any form. load reads both again. It
// returns empty keys if the file has none or cannot be read, as while an agent is writing it.
func NewKeyFile[T any](login T, keys string, load func() (T, string)) *KeyFile[T] {
	return &KeyFile[T]{load: load, login: login, keys: keys}
}

// Login returns the current login.
func (f *KeyFile[T]) Login() T {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.login
}

// Reload reads the file after a server has rejected a login, and reports whether a newer one is worth another attempt.
// A login that works is never replaced, because the file's next keys may be those of another account. f may be nil.
func (f *KeyFile[T]) Reload() bool {
	if f == nil {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	login, keys := f.load()
	isNew := keys != "" && keys != f.keys
	if isNew && f.Accept != nil {
		isNew = f.Accept(login)
	}
	if isNew {
		f.login = login
		f.keys = keys
		f.replaced = time.Now()
	}
	return time.Since(f.replaced) < lateRejections
}
