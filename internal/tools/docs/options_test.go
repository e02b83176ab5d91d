//go:build unix

package docs

import (
	"database/sql"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/azblob"
	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/memory"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/distlock/all"
	"github.com/distlock/distlock-go/dynamodb"
	"github.com/distlock/distlock-go/etcd"
	"github.com/distlock/distlock-go/file"
	"github.com/distlock/distlock-go/gcs"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/kubernetes"
	"github.com/distlock/distlock-go/mongodb"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/redis"
	"github.com/distlock/distlock-go/s3"
	"github.com/distlock/distlock-go/sqldb"
)

// An optionsAPI is how a backend takes its struct of options.
type optionsAPI struct {
	options reflect.Type
	open    func(url string, options any) (core.Provider, error) // options is a pointer to that struct
}

func apiOf[C, O any, P core.Provider](first C, open func(C, string, *O) (P, error)) optionsAPI {
	return optionsAPI{reflect.TypeFor[O](), func(url string, options any) (core.Provider, error) {
		return open(first, url, options.(*O))
	}}
}

// optionsByPage has the keys of urlsByPage, and "memory", which has no page.
func optionsByPage(t *testing.T) map[string]optionsAPI {
	ctx := t.Context()
	return map[string]optionsAPI{
		"postgres":   apiOf(ctx, postgres.Open),
		"redis":      apiOf(ctx, redis.Open),
		"etcd":       apiOf(ctx, etcd.Open),
		"kubernetes": apiOf(ctx, kubernetes.Open),
		"mongodb":    apiOf(ctx, mongodb.Open),
		"dynamodb":   apiOf(ctx, dynamodb.Open),
		"s3":         apiOf(ctx, s3.Open),
		"gcs":        apiOf(ctx, gcs.Open),
		"azblob":     apiOf(ctx, azblob.Open),
		"memory": apiOf(t, func(_ *testing.T, _ string, o *memory.Options) (*memory.Provider, error) {
			return memory.New(o)
		}),
		"file": apiOf(t, func(t *testing.T, _ string, o *file.Options) (*file.Provider, error) {
			return file.New(t.TempDir(), o)
		}),
		"redlock": apiOf(t, openRedLock),
		"sqldb":   apiOf(t, openTable),
	}
}

func openRedLock(_ *testing.T, url string, o *redis.Options) (*redis.RedLock, error) {
	var servers []string
	for host := range strings.SplitSeq(strings.Split(url, "/")[2], ",") {
		servers = append(servers, "redis://"+host)
	}
	return redis.OpenRedLock(servers, o)
}

func openTable(t *testing.T, url string, o *sqldb.Options) (*sqldb.Provider, error) {
	db, err := sql.Open("pgx", strings.TrimSuffix(url, "&mode=table"))
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	return sqldb.New(db, sqldb.PostgreSQL, o)
}

// The table of common options has those of package option, and names the backends whose Options lack each.
func TestCommonOptions(t *testing.T) {
	page := read(t, "docs/backends.md")
	apis := optionsByPage(t)
	backends := regexp.MustCompile(`(?m)^\| \[([^\],]+).*?\]\(backends/(\w+)\.md\)`).FindAllStringSubmatch(page, -1)
	defaultsHeader := regexp.MustCompile(`(?m)^\| backend \|.*`).FindString(page)
	short := func(d time.Duration) string { return regexp.MustCompile(`h0m0s$`).ReplaceAllString(d.String(), "h") }
	var want []string
	for _, f := range option.All() {
		var missingOn []string
		value := "none"
		for _, backend := range backends {
			field, found := apis[backend[2]].options.FieldByName(string(f.Name))
			if !found {
				missingOn = append(missingOn, backend[1])
			} else if field.Type.Kind() == reflect.Bool {
				value = "false"
			}
		}
		param := "`" + f.Name.Param() + "`"
		if strings.Contains(defaultsHeader, param) {
			value = "see above" // TestTableOfDefaults checks these for each backend.
		} else if f.Default > 0 {
			value = short(f.Default)
		}
		limits := ""
		if f.Max > 0 {
			limits = short(f.Min) + " to " + short(f.Max)
		} else if f.Min > 0 {
			limits = "at least " + short(f.Min)
		}
		row := fmt.Sprintf("| %s | `%s` | %s | %s | %s | %s |", param, string(f.Name), value, limits, strings.Join(missingOn, ", "), f.Description)
		want = append(want, strings.ReplaceAll(row, "  ", " "))
	}
	table := strings.Join(want, "\n")
	require.True(t, strings.Contains(page, "---|\n"+table+"\n\n"), "the table of common options in docs/backends.md must have these rows:\n%s", table)
}

// A backend's URLs take exactly the common options that its struct has. By both ways the value arrives where it is used.
func TestCommonOptionsArrive(t *testing.T) {
	testenv.IsolateFromClouds()
	urls := urlsByPage(t)
	urls["memory"] = "mem:?"
	for page, api := range optionsByPage(t) {
		for _, f := range option.All() {
			t.Run(page+"/"+string(f.Name), func(t *testing.T) {
				options := reflect.New(api.options)
				field := options.Elem().FieldByName(string(f.Name))
				if !field.IsValid() {
					requireRefusal(t, page, urls[page], f)
					return
				}
				var value any = f.Min + 21*time.Second // within the limits, and no backend's default
				if field.Kind() == reflect.Bool {
					value = true
				}
				field.Set(reflect.ValueOf(value))
				byOptions, err := api.open(urls[page], options.Interface())
				require.NoError(t, err)
				defer byOptions.Close()
				byURL, err := all.Open(t.Context(), fmt.Sprintf("%s&%s=%v", urls[page], f.Name.Param(), value))
				require.NoError(t, err)
				defer byURL.Close()
				assert.True(t, hasArrived(t, byOptions, f.Name, field), "the field of Options is not passed on")
				assert.True(t, hasArrived(t, byURL, f.Name, field), "the URL parameter is not passed on")
			})
		}
	}
}

// requireRefusal checks that a backend without the option does not take its URL parameter.
func requireRefusal(t *testing.T, page, url string, f option.Field) {
	p, err := all.Open(t.Context(), url+"&"+f.Name.Param()+"=0") // 0 is a valid duration, and a valid bool.
	if err == nil {
		defer p.Close()
	}
	passesUnknownToServer := page == "postgres" || page == "sqldb"
	if !passesUnknownToServer {
		require.ErrorIs(t, err, core.ErrInvalid, "the URL takes an option that Options lacks")
	} else if page == "postgres" && hasField[sqldb.Options](string(f.Name)) {
		require.ErrorContains(t, err, "add mode=table", "refuseTableParams in sqldb/url.go lacks the parameter")
	}
}

// hasArrived reports whether the struct that uses an option has the value. That is the configuration of the provider's
// engine if it has such a field, and otherwise the options of package record.
func hasArrived(t *testing.T, p core.Provider, name core.Option, value reflect.Value) bool {
	for v := range structsBelow(p) {
		if v.Type() == reflect.TypeFor[driver.Engine]() && hasField[driver.Config](string(name)) {
			return v.FieldByName("cfg").FieldByName(string(name)).Equal(value)
		}
	}
	_, options, usesRecords := record.StoreOf(p)
	if !usesRecords {
		t.Logf("the backend must read %v itself, which TestEveryOptionIsUsed checks", name)
		return true
	}
	return reflect.ValueOf(options).FieldByName(string(name)).Equal(value)
}

// Each field of a backend's Options is read in its package, or has a namesake to which option.Merge copies it.
// The search for reads goes by the field's name, so a read of another struct's field of that name satisfies it too.
func TestEveryOptionIsUsed(t *testing.T) {
	structs := make(map[reflect.Type]bool)
	for _, api := range optionsByPage(t) {
		structs[api.options] = true
	}
	for options := range structs {
		dir := strings.TrimPrefix(options.PkgPath(), "github.com/distlock/distlock-go/")
		reads, targets := readsAndMerges(t, dir)
		for field := range options.Fields() {
			mergedToEngine := targets["driver.Config"] && fits[driver.Config](field)
			mergedToRecord := targets["record.Options"] && fits[record.Options](field)
			assert.True(t, reads[field.Name] || mergedToEngine || mergedToRecord, "%s: Options.%s is neither read nor passed on", dir, field.Name)
		}
	}
}

func hasField[Struct any](name string) bool {
	_, found := reflect.TypeFor[Struct]().FieldByName(name)
	return found
}

// fits reports whether Struct has a field of the same name and type.
func fits[Struct any](field reflect.StructField) bool {
	namesake, _ := reflect.TypeFor[Struct]().FieldByName(field.Name)
	return namesake.Type == field.Type
}

// readsAndMerges returns the names of the fields that the code in and below dir reads, and the types of the literals that it
// passes to option.Merge. Binding a field to a URL parameter (&o.Field) or giving it a default (o.Field = …) is no read.
func readsAndMerges(t *testing.T, dir string) (reads, targets map[string]bool) {
	reads = make(map[string]bool)
	targets = make(map[string]bool)
	var visit func(ast.Node) bool
	visit = func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.SelectorExpr:
			reads[n.Sel.Name] = true
		case *ast.UnaryExpr:
			_, isField := n.X.(*ast.SelectorExpr)
			return !isField || n.Op != token.AND
		case *ast.AssignStmt:
			if target, isField := n.Lhs[0].(*ast.SelectorExpr); isField {
				isDefault := strings.HasPrefix(types.ExprString(n.Rhs[0]), "cmp.Or("+types.ExprString(target)+",")
				if !isDefault {
					ast.Inspect(n.Rhs[0], visit)
				}
				return false
			}
		case *ast.CallExpr:
			if types.ExprString(n.Fun) == "option.Merge" {
				target, _, _ := strings.Cut(types.ExprString(n.Args[0]), "{")
				targets[target] = true
			}
		}
		return true
	}
	require.NoError(t, filepath.WalkDir(filepath.Join(root, dir), func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err == nil {
			ast.Inspect(source, visit)
		}
		return err
	}))
	return reads, targets
}
