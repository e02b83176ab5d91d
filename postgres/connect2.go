package postgres

import (
	"context"
	"fmt"
	"os"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// pgxpool.New2 and pgx.Connect2 keep a connection string and options instead of a parsed configuration. This file
// translates them. It reads the options by reflection, because the oldest pgx that is supported lacks their types.

// secondPoolRemedy is the way out if a configuration cannot be translated.
const secondPoolRemedy = "give NewFromPool a second pool from pgxpool.NewWithConfig, whose BeforeConnect can set the password and TLS"

// parsedConfig returns config if pgx can connect with it, and otherwise one that is parsed from its connection string.
// An error matches core.ErrInvalid.
func parsedConfig(config *pgxpool.Config) (*pgxpool.Config, error) {
	if config.ConnConfig.DialFunc != nil { // ParseConfig always sets the field.
		return config, nil
	}
	options := reflect.ValueOf(config.ConnConfig).Elem().FieldByName("Connect2Options")
	if options.Kind() != reflect.Pointer || options.IsNil() {
		return nil, errclass.Invalid("the configuration must come from pgx.ParseConfig, or from a pool or a connection; or pass the connection string to Open")
	}
	// pgx obeys these variables only in New2 and Connect2. Without them the locks could be on another server than the pool's.
	for _, variable := range []string{"PGHOSTADDR", "PGSSLMINPROTOCOLVERSION", "PGSSLMAXPROTOCOLVERSION"} {
		if os.Getenv(variable) != "" {
			return nil, errclass.Invalid("%s cannot be used with pgxpool.New2 or pgx.Connect2; put the setting into the connection string instead", variable)
		}
	}
	parsed, err := session.ParseDSN(config.ConnConfig.ConnString())
	if err != nil {
		return nil, fmt.Errorf("%w; or %s", err, secondPoolRemedy)
	}
	parsed.AfterConnect = config.AfterConnect
	parsed.BeforeClose = config.BeforeClose
	return parsed, copyConnectOptions(parsed, options.Elem())
}

// copyConnectOptions gives config each option that is set, in the field of the same name and type. An option that
// has no such field is an error, because it may choose the server, the password or whom to trust.
func copyConnectOptions(config *pgxpool.Config, options reflect.Value) error {
	unused := []string{"StatementCacheCapacity", "DescriptionCacheCapacity", "DefaultQueryExecMode", "ConnStringAllowedKeys"}
	for field, option := range options.Fields() {
		if option.IsZero() || slices.Contains(unused, field.Name) {
			continue
		}
		if field.Anonymous && option.Kind() == reflect.Struct { // the options of package pgconn
			if err := copyConnectOptions(config, option); err != nil {
				return err
			}
			continue
		}
		if !field.IsExported() || !setConnectOption(config, field.Name, option) {
			return errclass.Invalid("the option %s of pgxpool.New2 or pgx.Connect2 cannot be used; %s", field.Name, secondPoolRemedy)
		}
	}
	return nil
}

// setConnectOption reports whether config has a place for an option, and puts the option there.
func setConnectOption(config *pgxpool.Config, name string, option reflect.Value) bool {
	if hook, ok := reflect.TypeAssert[func(context.Context, *pgx.Conn) error](option); ok && name == "AfterConnect" {
		hookOfPool := config.AfterConnect
		config.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
			if err := hook(ctx, conn); err != nil || hookOfPool == nil {
				return err
			}
			return hookOfPool(ctx, conn)
		}
		return true
	}
	place := reflect.ValueOf(config.ConnConfig).Elem().FieldByName(name)
	fits := place.CanSet() && option.Type().AssignableTo(place.Type())
	if fits {
		place.Set(option)
	}
	return fits
}
