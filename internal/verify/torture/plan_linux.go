package torture

import "time"

// extraRounds is [Config].ExtraRounds for each run of the long fault test.
const extraRounds = 6

// LongRuns returns the runs of a backend in the long fault test. The first one lasts until so many
// processes were killed, and others were paused in proportion.
func LongRuns(backend string, kills int) []Config {
	base := DefaultConfig(backend)
	base.For = 30 * time.Minute
	base.ExtraRounds = extraRounds
	base.Round /= 3 // Each round adds a recovery phase, and one stall of the machine spoils less.

	mixed := base
	if base.Rest > 0 { // The default rates are the highest that these servers can take.
		mixed.Until = Targets{Kills: kills, Stops: kills / 40}
		return []Config{mixed}
	}
	mixed.Until = Targets{Kills: kills, Stops: kills / 10, Sessions: kills / 20}
	mixed.KillEvery = 40 * time.Millisecond
	mixed.StopEvery = 400 * time.Millisecond
	mixed.FaultEvery = 500 * time.Millisecond
	if backend != "redis" && backend != "redlock" {
		return []Config{mixed}
	}

	pauses := base
	pauses.Until = Targets{Stops: max(kills/10, 1)}
	pauses.StopEvery = 100 * time.Millisecond
	pauses.KillEvery = 0
	pauses.FaultEvery = 0
	pauses.CutOffEvery = 0
	return []Config{mixed, pauses}
}
