//go:build unix

package docs

import (
	"fmt"
	"iter"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock/all"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
)

// The table of docs/backends.md has the defaults of an open provider, and a dash for each option that its URL cannot set.
func TestTableOfDefaults(t *testing.T) {
	testenv.IsolateFromClouds()
	urls := urlsByPage(t)
	rows := regexp.MustCompile(`(?m)^\| \[.*?\]\(backends/(\w+)\.md\).*`).FindAllStringSubmatch(read(t, "docs/backends.md"), -1)
	require.Len(t, rows, len(urls), "each backend needs a row, and a URL in urlsByPage")
	for _, row := range rows {
		t.Run(row[1], func(t *testing.T) {
			cells := strings.Split(row[0], " | ")
			p, err := all.Open(t.Context(), urls[row[1]])
			require.NoError(t, err)
			defer p.Close()
			for i, option := range []core.Option{"Lease", "Poll", "ClockSkew"} {
				want := "–"
				if other, err := all.Open(t.Context(), urls[row[1]]+"&"+option.Param()+"=20s"); err == nil {
					if findDuration(other, string(option)) == 20*time.Second {
						want = findDuration(p, string(option)).String()
					}
					require.NoError(t, other.Close())
				}
				require.Equal(t, want, cells[1+i], option)
			}
			if free := max(findDuration(p, "Lease"), findDuration(p, "ServerTimeout")); free > 0 {
				require.Contains(t, cells[4], fmt.Sprintf("after %v s", free.Seconds()))
			}
		})
	}
}

// urlsByPage returns a URL with a query for each page in docs/backends. Most backends open without their server.
func urlsByPage(t *testing.T) map[string]string {
	mock := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(mock.Close)
	kubeconfig := filepath.Join(t.TempDir(), "config")
	text := "current-context: a\ncontexts: [{name: a, context: {cluster: a}}]\nclusters: [{name: a, cluster: {server: '" + mock.URL + "'}}]"
	require.NoError(t, os.WriteFile(kubeconfig, []byte(text), 0o600))
	postgres := testenv.NewPostgres(t, testenv.PostgresConfig{}).URL()
	var redis []string
	for range 3 {
		redis = append(redis, testenv.NewRedis(t, testenv.RedisConfig{}).Addr())
	}
	return map[string]string{
		"file":       "file:" + filepath.ToSlash(t.TempDir()) + "?mode=0600",
		"postgres":   postgres,
		"sqldb":      postgres + "&mode=table",
		"redis":      "redis://" + redis[0] + "/?db=0",
		"redlock":    "redis://" + strings.Join(redis, ",") + "/?mode=redlock",
		"etcd":       backends.With(backends.Named("etcd").New(t, backends.Config{}).URL, "timeout=5s"),
		"kubernetes": "kubernetes:?namespace=a&kubeconfig=" + kubeconfig,
		"mongodb":    "mongodb://" + locktest.Refusing(t) + "/?database=a", // Close can wait for a server that does not reply.
		"dynamodb":   "dynamodb://key:secret@locks?region=us-east-1&endpoint=" + mock.URL,
		"s3":         "s3://key:secret@locks?region=us-east-1&endpoint=" + mock.URL,
		"gcs":        "gs://locks?endpoint=" + mock.URL,
		"azblob":     "azblob://account:a2V5@locks?endpoint=" + mock.URL,
	}
}

// findDuration returns the nearest field of that name in distlock's own structs below a provider, or 0. Providers
// do not export their options.
func findDuration(provider any, name string) time.Duration {
	for v := range structsBelow(provider) {
		for field, value := range v.Fields() {
			if field.Name == name && field.Type == reflect.TypeFor[time.Duration]() {
				return time.Duration(value.Int())
			}
		}
	}
	return 0
}

// structsBelow yields one value of each of distlock's own struct types that a provider refers to, nearest first.
func structsBelow(provider any) iter.Seq[reflect.Value] {
	return func(yield func(reflect.Value) bool) {
		seen := make(map[reflect.Type]bool)
		for queue := []reflect.Value{reflect.ValueOf(provider)}; len(queue) > 0; queue = queue[1:] {
			v := queue[0]
			for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
				v = v.Elem()
			}
			if v.Kind() != reflect.Struct || seen[v.Type()] || !strings.Contains(v.Type().PkgPath(), "distlock") {
				continue
			}
			seen[v.Type()] = true
			if !yield(v) {
				return
			}
			for _, value := range v.Fields() {
				queue = append(queue, value)
			}
		}
	}
}
