//go:build unix

package testenv

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// product describes a server program, and where to find or how to install it.
type product struct {
	name           string
	servers        []string // alternative names of the server program
	tools          []string // programs that must be in the same directory
	binVar         string
	imageVar       string
	searchDirs     []string // glob patterns of directories to search after PATH
	image          string   // an exact version, so that tests are repeatable; empty if there is none
	debianPackages []string
	condaPackage   string   // on conda-forge, with its exact version: name=1.2.3
	condaTools     []string // further packages to install beside it
	goPackage      string   // for go install: path@v1.2.3
	npmPackage     string   // name@1.2.3
	nodePath       string   // with npmPackage: a PATH that has node and npm

	// entrypoint replaces that of an image that would write a configuration of
	// its own.
	entrypoint []string

	installHint string
}

var (
	postgresProduct = product{
		name:     "PostgreSQL",
		servers:  []string{"postgres"},
		tools:    []string{"initdb"},
		binVar:   PostgresBinVar,
		imageVar: PostgresImageVar,
		searchDirs: []string{
			"/usr/lib/postgresql/*/bin", // Debian, Ubuntu
			"/usr/pgsql-*/bin",          // Red Hat
			"/opt/homebrew/opt/postgresql@*/bin", "/usr/local/opt/postgresql@*/bin",
			"/usr/local/bin", "/usr/local/pgsql/bin", // FreeBSD, from source
		},
		image:          "postgres:18.1-bookworm",
		debianPackages: []string{"postgresql"},
		installHint:    "apt-get install postgresql, brew install postgresql, or set " + PostgresBinVar + " or " + PostgresVar,
	}
	redisProduct = product{
		name:           "Redis",
		servers:        []string{"redis-server", "valkey-server"}, // Some systems ship the fork instead.
		binVar:         RedisBinVar,
		imageVar:       RedisImageVar,
		searchDirs:     []string{"/opt/homebrew/bin", "/usr/local/bin"},
		image:          "redis:8.2.1-bookworm",
		debianPackages: []string{"redis-server"},
		installHint:    "apt-get install redis-server, brew install redis, or set " + RedisBinVar + " or " + RedisVar,
	}
	valkeyProduct = product{
		name:         "Valkey",
		servers:      []string{"valkey-server"},
		binVar:       ValkeyBinVar,
		imageVar:     ValkeyImageVar,
		searchDirs:   []string{"/opt/homebrew/bin", "/usr/local/bin"},
		image:        "valkey/valkey:8.1.5",
		condaPackage: "valkey-server=9.1.0", // Debian 12 has none.
		installHint:  "apt-get install valkey-server, brew install valkey, or set " + ValkeyBinVar,
	}
	pgbouncerProduct = product{
		name:           "PgBouncer",
		servers:        []string{"pgbouncer"},
		binVar:         PgBouncerBinVar,
		imageVar:       PgBouncerImageVar,
		searchDirs:     []string{"/usr/sbin", "/opt/homebrew/bin", "/usr/local/bin"},
		image:          "edoburu/pgbouncer:v1.24.1-p1",
		debianPackages: []string{"pgbouncer"},
		entrypoint:     []string{"pgbouncer"},
		installHint:    "apt-get install pgbouncer, brew install pgbouncer, or set " + PgBouncerBinVar,
	}
	mysqlProduct = product{
		name:         "MySQL",
		servers:      []string{"mysqld"},
		tools:        []string{"ibd2sdi"}, // MariaDB also has a mysqld.
		binVar:       "DISTLOCK_MYSQL_BIN",
		condaPackage: "mysql-server=9.6.0",
		installHint:  "brew install mysql, or set DISTLOCK_MYSQL_BIN",
	}
	mariadbProduct = product{
		name:           "MariaDB",
		servers:        []string{"mariadbd", "mysqld"}, // MySQL has the same protocol.
		binVar:         MariaDBBinVar,
		imageVar:       MariaDBImageVar,
		searchDirs:     []string{"/usr/sbin", "/usr/libexec", "/opt/homebrew/bin", "/usr/local/bin"},
		image:          "mariadb:11.4.5",
		debianPackages: []string{"mariadb-server-core", "mariadb-client-core"}, // No service, and no data directory.
		installHint:    "apt-get install mariadb-server, brew install mariadb, or set " + MariaDBBinVar + " or " + MariaDBVar,
	}
)

// find returns the location of the product's programs on this machine, or the zero location.
// It returns an error if the directory in binVar lacks them.
func (p product) find() (location, error) {
	if dir := os.Getenv(p.binVar); dir != "" {
		loc := p.findIn(dir)
		if loc.dir == "" {
			return location{}, fmt.Errorf("testenv: %s=%s: no %s there", p.binVar, dir,
				strings.Join(append([]string{strings.Join(p.servers, " or ")}, p.tools...), ", "))
		}
		return loc, nil
	}
	for _, server := range p.servers {
		path, err := exec.LookPath(server)
		if err != nil {
			continue
		}
		// Follow links, as the program does to find its own files.
		if path, err = filepath.EvalSymlinks(path); err != nil {
			continue
		}
		if loc := p.findIn(filepath.Dir(path)); loc.dir != "" {
			return loc, nil
		}
	}
	if loc := p.findCached(); loc.dir != "" {
		return loc, nil
	}
	for _, pattern := range p.searchDirs {
		dirs, _ := filepath.Glob(pattern) // The patterns are well formed.
		slices.SortFunc(dirs, newestFirst)
		for _, dir := range dirs {
			if loc := p.findIn(dir); loc.dir != "" {
				return loc, nil
			}
		}
	}
	return location{}, nil
}

// findIn returns the location of dir if it has all programs of the product.
func (p product) findIn(dir string) location {
	for _, tool := range p.tools {
		if !executable(filepath.Join(dir, tool)) {
			return location{}
		}
	}
	for _, server := range p.servers {
		if executable(filepath.Join(dir, server)) {
			return location{dir: dir, server: server}
		}
	}
	return location{}
}

func executable(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.IsDir() && info.Mode()&0o111 != 0
}

// inImage returns the location of a container image.
func (p product) inImage(image string) location {
	server := p.servers[0]
	for _, s := range p.servers { // valkey/valkey:8 has valkey-server, and mysql:8 has mysqld.
		if strings.Contains(image, strings.TrimSuffix(strings.TrimSuffix(s, "-server"), "d")) {
			server = s
		}
	}
	return location{image: image, entrypoint: p.entrypoint, server: server}
}

// newestFirst orders directories by the number in their names: 18 before 9.6.
func newestFirst(a, b string) int {
	return int(1000 * (versionIn(b) - versionIn(a)))
}

func versionIn(dir string) float64 {
	digits := strings.TrimFunc(filepath.Dir(dir), func(r rune) bool { return r < '0' || r > '9' })
	if i := strings.LastIndexAny(digits, "/-@"); i >= 0 {
		digits = digits[i+1:]
	}
	version, _ := strconv.ParseFloat(digits, 64) // No number: 0, the oldest.
	return version
}
