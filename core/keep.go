package core

// Keep keeps the hold of h until its provider closes or the process ends, even if the program no longer
// refers to h or to the provider. Use Keep for a lock that you never release, such as the lock that allows
// only one instance of a program. Otherwise the garbage collector may release the lock; see [Handle].
//
// The hold can still be released, and [Terms.MaxHold] still applies. It can also be lost, which is logged
// if the provider has no [Observer]. A program that must stop then waits for [Handle.Done].
func Keep(h Handle) {
	_ = h.Done()
	if single, ok := unwrapTo[interface{ LogLoss() }](h); ok {
		single.LogLoss()
	} else if several, ok := unwrapTo[Composite](h); ok {
		for _, member := range several.Handles() {
			Keep(member)
		}
	}
}
