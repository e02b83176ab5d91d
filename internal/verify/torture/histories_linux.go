package torture

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/distlock/distlock-go/internal/verify/history"
)

// A processRecord is the history file of a process, and the process's settings.
type processRecord struct {
	path     string
	settings []string
}

// noteKill records in the history of a process that it was killed.
func (c *controller) noteKill(a *actorRange, at int64) error {
	if unwritten(a.record) {
		return nil
	}
	return history.MarkKilled(a.record, at)
}

// unwritten reports whether a process was killed before it could begin.
func unwritten(path string) bool {
	info, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() == 0
}

// checkHistories checks the histories of all objects and of the resources that they guard: could
// correct locks, and resources that check tokens, have produced these results?
func (c *controller) checkHistories() error {
	records := slices.DeleteFunc(c.records, func(r processRecord) bool { return unwritten(r.path) })
	var paths []string
	for _, r := range records {
		paths = append(paths, r.path)
	}
	ops, err := history.Read(paths...)
	if err != nil {
		return err
	}
	c.report.Settings = holdsBySetting(records, ops)
	c.report.Operations = len(ops)
	c.report.Features = features(ops)
	c.waiveLeases(ops)
	for i, ops := range history.ByObject(ops) {
		object := c.Objects[i%len(c.Objects)].rules()
		object.LosesValues = c.backend.losesValues
		if c.backend.name == "redlock" && object.Kind == history.Semaphore {
			object.Tokens = history.Following // See the documentation of redis.RedLock.
		}
		if i >= fencedObject(0, len(c.Objects)) {
			object = history.Object{Name: "what is fenced by " + object.Name, Kind: history.Resource}
		} else if i >= len(c.Objects) {
			object = history.Object{Name: "what is guarded by " + object.Name, Kind: history.Resource}
		}
		if err := history.Check(object, ops, time.Minute); err != nil {
			c.report.HistoryErrors = append(c.report.HistoryErrors, err.Error())
		}
	}
	return c.checkFenced(ops)
}

// holdsBySetting counts the holds of the processes that had each setting.
func holdsBySetting(records []processRecord, ops []history.Op) map[string]int {
	holds := make(map[string]int)
	for _, op := range ops {
		n := 0
		if op.Action.Acquires() && op.Outcome == history.OK {
			n = 1
		}
		for _, setting := range records[op.Actor>>32-1].settings { // See history.Read.
			holds[setting] += n
		}
	}
	return holds
}

// waiveLeases drops the requirement that an exported hold lasts for its lease, if a server expired
// leases early at about that time.
func (c *controller) waiveLeases(ops []history.Op) {
	const about = int64(3 * time.Second) // longer than any allowance of allowEarlyExpiry
	for i, op := range ops {
		if op.Until != 0 && slices.ContainsFunc(c.earlyExpiries, func(at int64) bool { return op.Call-about < at && at < op.Until+about }) {
			ops[i].Until = 0
		}
	}
}

// features counts the completed operations other than acquire and release, by their names in the
// report.
func features(ops []history.Op) map[string]int {
	names := map[history.Action]string{
		history.WriteValue: "values written", history.ReadValue: "values read", history.Export: "exports", history.Import: "imports",
		history.Once: "slots done", history.Campaign: "terms of leaders", history.ReadLeader: "leaders asked for",
	}
	counts := make(map[string]int)
	for _, op := range ops {
		switch {
		case op.Action == history.Import && op.Outcome == history.Gone:
			counts["imports refused"]++
		case op.Action == history.Once && op.Outcome == history.Refused:
			counts["slots found done"]++
		case op.Outcome != history.OK:
		case op.Permits > 1:
			counts["holds of several permits"]++
		case names[op.Action] != "":
			counts[names[op.Action]]++
		}
	}
	return counts
}
