package gcs

import (
	"slices"
	"strings"

	"github.com/distlock/distlock-go/core"
)

// settings has the fields of a bucket resource that affect records.
type settings struct {
	Versioning       struct{ Enabled bool }
	Lifecycle        struct{ Rule []rule }
	SoftDeletePolicy struct{ RetentionDurationSeconds string }
}

type rule struct {
	Action    struct{ Type string }
	Condition struct {
		IsLive                       *bool
		NumNewerVersions             int
		DaysSinceNoncurrentTime      *int
		NoncurrentTimeBefore         string
		DaysSinceCustomTime          *int
		CustomTimeBefore             string
		MatchesPrefix, MatchesSuffix []string
	}
}

func (s settings) examine(prefix string, r *core.Report) {
	r.Facts["lifecycle"] = "checked"
	expiresVersions := false
	for i, rule := range s.Lifecycle.Rule {
		switch {
		case rule.Action.Type != "Delete" || !rule.matches(prefix):
		case rule.Condition.DaysSinceCustomTime != nil, rule.Condition.CustomTimeBefore != "": // Records have no custom time.
		case rule.sparesLiveObjects():
			expiresVersions = true
		default:
			r.Warnf("lifecycle rule %d may delete the records of locks and jobs; exclude %q from it", i+1, prefix)
		}
	}
	r.Facts["versioning"] = "off"
	if s.Versioning.Enabled {
		r.Facts["versioning"] = "on"
		if !expiresVersions {
			r.Warnf("versioning keeps every renewal of a lock; add a lifecycle rule that deletes noncurrent versions below %q", prefix)
		}
	}
	if seconds := s.SoftDeletePolicy.RetentionDurationSeconds; seconds != "" && seconds != "0" {
		r.Facts["soft_delete"] = "keeps each renewal for " + seconds + " s"
	}
}

// matches reports whether the rule applies to the name of any record.
func (r rule) matches(prefix string) bool {
	overlaps := func(patterns []string, text string, has func(string, string) bool) bool {
		return len(patterns) == 0 || slices.ContainsFunc(patterns, func(p string) bool { return has(p, text) || has(text, p) })
	}
	return overlaps(r.Condition.MatchesPrefix, prefix, strings.HasPrefix) && overlaps(r.Condition.MatchesSuffix, ".lock", strings.HasSuffix)
}

func (r rule) sparesLiveObjects() bool {
	c := r.Condition
	notLive := c.IsLive != nil && !*c.IsLive
	return notLive || c.NumNewerVersions > 0 || c.DaysSinceNoncurrentTime != nil || c.NoncurrentTimeBefore != ""
}
