// Package file keeps locks in the files of one directory: for processes of one
// machine, with no server.
//
//	p, err := file.New("/var/lock/billing", nil)
//	if err != nil {
//		return err
//	}
//	defer p.Close()
//	err = core.Do(ctx, p.NewLock("invoice:42"), work)
//
// # What a hold is worth
//
// A lock is that of the kernel, flock(2) or LockFileEx, on an open file. It ends
// with its holder, also when that is killed, and at once: there is no lease, and a
// holder that is stopped for an hour still holds the lock when it goes on.
//
// A hold is lost if its file is removed, renamed or replaced while it is held,
// because whoever comes next locks another file. [core.Handle.Err] knows that at
// once, Done as soon as the system tells (in less than 1 ms, on Linux), and
// after [Options.CheckInterval] if a directory above was renamed. For as long the
// old file may still be locked, while others lock the new one. On Windows no open
// file or directory above it can be removed or renamed; a junction on the path that
// is switched meanwhile is not noticed.
//
// Tokens are kept in the files. They grow also over a crash, a power failure, and
// over the removal of a file, or of all of them unless the clock is set back too.
// On Linux, macOS and the BSDs, on a file system that several machines share, each
// token comes from one file of the directory, which every acquire there locks for a
// moment; the clocks of the machines should agree.
//
// # Waiting
//
// A waiter sleeps until the system tells of an unlock: by inotify on Linux, by
// kqueue on macOS and the BSDs. On Linux the first few of a process who are next at
// their locks sleep at a futex, which is quicker. On Windows, and on file systems
// that several machines share, a waiter polls.
//
// Whoever waits first within a process is served first. The processes of one machine are
// served in the order in which they came, and line up again for the next of their waiters
// when the one before is done. One that does not hear of an unlock in time, because it is
// stopped or gets no processor for 25 ms, is passed and stays the first of those behind.
// One that comes at the very moment of a hand-over may find the lock free and take it.
// If the one that is next is stopped, as by Ctrl-Z, others pass it after 5 s. Until it goes on or
// ends, newcomers may pass those who wait, and readers a writer.
//
// On Windows, and on file systems that several machines share, there is less order
// between processes: nobody is passed by one who comes later than the process that is
// next, but any of those behind it may become the next one. Where many wait all the time,
// one of them may wait for long.
//
// A semaphore whose limit is being raised gives the new permits at once, also while others
// wait with the smaller limit. Until these have got theirs, those with the larger one take
// what is free in no certain order.
//
// A waiting writer keeps later readers of other processes out once it is next. If
// a reader of another process was next and gets in, more may follow it until the
// writer has looked again: where waiters poll, up to [Options.PollInterval].
//
// # Files
//
// Files are made when they are needed, with a readable name, and stay: see
// [Provider.GC]. They belong to the user alone unless [Options.Mode] says
// otherwise. Symbolic links are not followed. A directory that is writable for all
// is refused unless it has the sticky bit. While the files are the user's alone, so is a
// directory that somebody else could replace: every directory on the way to it must belong to
// this user or root, as must a symbolic link in a directory that others may write. Without the
// sticky bit no group may write to one but root's and the user's private group, unless a
// directory above keeps the group out. A network file system that is mounted to keep locks on
// each machine is refused too; see [Options.SingleHost].
//
// The word of a lock ([core.Word]) is in a file of its own, which the first write makes. A
// word is on the disk when the write returns. It stays until GC removes it, also if the
// lock is broken.
//
// A program that does not use this library can take part: flock(1) on the file of
// a lock excludes its holders, though it draws no token and waits for no turn.
package file
