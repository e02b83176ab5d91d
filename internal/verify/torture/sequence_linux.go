package torture

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock-go/postgres"
)

const tokenSequence = "public.distlock_token"

// dropSequenceSQL drops the sequence as postgres/doc.go says: with acquires held back until the clock has
// passed it. A sequence that is too far ahead for that is created again, and set to its last value.
func dropSequenceSQL() string {
	return `do $drop$ declare last int8; ahead float8; begin
	alter sequence ` + tokenSequence + ` no cycle;
	select last_value into last from ` + tokenSequence + `;
	ahead := (last + 256) / 1e6 - extract(epoch from clock_timestamp());
	if ahead < 0.4 then perform pg_sleep(ahead); end if;
	drop sequence ` + tokenSequence + `;
	if ahead >= 0.4 then ` + postgres.TokenSQL("") + ` perform setval('` + tokenSequence + `', last); end if;
end $drop$`
}

// sequenceFaults create, grant, revoke and drop the token sequence, as migrations and
// administrators do. Tokens must grow through all of that, unless a clock is stepped as well.
func sequenceFaults(a *adminSession) faults {
	change := func(name string, often int, do func() error) fault {
		return fault{faultKind{classSequence, name}, often, func() error {
			err := do()
			if e, ok := errors.AsType[*pgconn.PgError](err); ok && (e.Code == "42P01" || e.Code == "42P07" || e.Code == "23505" || e.Code == "XX000" || e.Code == "55P03") {
				return errNoTarget // It is missing, or a process is creating or using it just now.
			}
			return err
		}}
	}
	run := func(sql string) func() error {
		return func() error { return a.exec("set local lock_timeout = '500ms'; " + sql) }
	}
	onSequence := " on sequence " + tokenSequence
	return faults{
		change("dropped or replaced", 8, run(dropSequenceSQL())),
		change("created", 3, run(postgres.TokenSQL(""))),
		change("created in a long transaction", 3, run(postgres.TokenSQL("")+"; select pg_sleep(0.4)")),
		change("UPDATE granted", 2, run("grant update"+onSequence+" to public")),
		change("UPDATE revoked", 2, run("revoke update"+onSequence+" from public")),
		change("all rights revoked for a while", 3, func() error {
			if err := run("revoke all" + onSequence + " from public")(); err != nil {
				return err
			}
			time.Sleep(rand.N(500 * time.Millisecond))
			return retry(func(context.Context) error { return run("grant usage, select" + onSequence + " to public")() })
		}),
	}
}
