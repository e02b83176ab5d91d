package bucket

import "context"

// A Prover finds out whether the server of a table honours conditions, as the package comment describes.
type Prover struct {
	prover prover
}

// NewTableProver returns a prover for the items of a table, whose identity items reports as [Object].Server. The proof
// is at proofPath, and the paths of tests begin with scratch. Unlike that of a bucket, this proof covers deletes too.
func NewTableProver(items Objects, proofPath, scratch string) *Prover {
	return &Prover{prover{bucket: items, path: proofPath, scratch: scratch, table: true}}
}

// Adopt saves Require a request, if the caller has already read the object at proofPath and that is a valid proof.
func (p *Prover) Adopt(stored Object) {
	if isValidProof(stored) {
		p.prover.verdict.CompareAndSwap(nil, new(verdict))
	}
}

// Require returns nil if the server has passed the test, now or earlier. A test outlasts ctx, as in [Task.Do].
func (p *Prover) Require(ctx context.Context) error { return p.prover.require(ctx) }

// Retest tests the server whatever result is stored, and corrects that. A test that this prover has just passed counts.
func (p *Prover) Retest(ctx context.Context) error {
	_, err := p.prover.retest(ctx)
	return err
}

// Close ends a test that is still running.
func (p *Prover) Close() { p.prover.task.Close() }
