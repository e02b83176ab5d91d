//go:build unix

package testenv

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
)

// location is where a server program is: in a directory of this machine, or, if
// dir is empty, in a container image.
type location struct {
	dir        string
	image      string
	entrypoint []string
	server     string // the program's name
}

// locator finds or installs programs. Its fields are its only access to the machine,
// so that tests can replace them.
type locator struct {
	find       func(product) (location, error)
	docker     func(context.Context) error // nil if a daemon answers
	canInstall func(product) error         // nil if packages can and may be installed
	install    func(context.Context, product) error
}

// locate prefers, in this order: an image that a variable names, programs that are present,
// a container, and an installation.
func (l locator) locate(ctx context.Context, f product) (location, error) {
	if image := os.Getenv(f.imageVar); image != "" {
		if err := l.docker(ctx); err != nil {
			return location{}, fmt.Errorf("testenv: %s=%s: %w", f.imageVar, image, err)
		}
		return f.inImage(image), nil
	}
	loc, err := l.find(f)
	if loc.dir != "" || err != nil {
		return loc, err
	}
	dockerErr := l.docker(ctx)
	if dockerErr == nil && f.image == "" {
		dockerErr = errors.New("there is no default image")
	}
	if dockerErr == nil {
		return f.inImage(f.image), nil
	}
	if err := l.canInstall(f); err != nil {
		return location{}, missingError(f, dockerErr, err)
	}
	if err := l.install(ctx, f); err != nil {
		return location{}, missingError(f, dockerErr, err)
	}
	loc, err = l.find(f)
	if err == nil && loc.dir == "" {
		err = fmt.Errorf("installed %s, but found no %s", f.name, f.servers[0])
	}
	if err != nil {
		return location{}, missingError(f, dockerErr, err)
	}
	return loc, nil
}

// ErrMissing matches the error of a server whose programs can be neither found nor installed.
var ErrMissing = fmt.Errorf("testenv: server not installed")

// ErrNeedsLocalServer matches the error of what cannot be started in a container, such as a
// standby, which needs the programs beside the server. Tests of it are skipped there
// even if servers are required; runs with installed servers cover them.
var ErrNeedsLocalServer = errors.New("testenv: not possible in a container")

var errSkipped = errors.New("testenv: server listed in " + SkipVar)

func missingError(f product, docker, install error) error {
	return fmt.Errorf("%w: %s is not found on this machine; not from a container: %w; not from a package: %w; "+
		"install it yourself (%s)", ErrMissing, f.name, docker, install, f.installHint)
}

// locationCache remembers where each product was found: a container or an
// installation costs seconds, and every start of a server asks.
var locationCache = struct {
	sync.Mutex
	of map[string]location
}{of: make(map[string]location)}

func locate(ctx context.Context, f product) (location, error) {
	if Skipped(f.name) {
		return location{}, fmt.Errorf("%w: %s", errSkipped, f.name)
	}
	locationCache.Lock()
	defer locationCache.Unlock()
	key := f.name + "\x00" + os.Getenv(f.binVar) + "\x00" + os.Getenv(f.imageVar) + "\x00" + os.Getenv("PATH")
	if o, ok := locationCache.of[key]; ok {
		return o, nil
	}
	o, err := locator{product.find, pingDocker, canInstall, install}.locate(ctx, f)
	if err == nil {
		locationCache.of[key] = o
	}
	return o, err
}

// Skipped reports whether [SkipVar] lists the server or module with this name.
func Skipped(name string) bool {
	return slices.Contains(strings.FieldsFunc(os.Getenv(SkipVar), func(r rune) bool { return r == ',' || r == ' ' }), strings.ToLower(name))
}

// canInstall returns the reason why the product cannot be installed, or nil.
func canInstall(f product) error {
	switch {
	case os.Getenv(InstallVar) == "0":
		return fmt.Errorf("%s is 0", InstallVar)
	case f.condaPackage != "":
		if _, err := exec.LookPath("micromamba"); err != nil {
			return fmt.Errorf("micromamba, which would install %s from conda-forge, is not in PATH", f.condaPackage)
		}
		return nil
	case f.cachedPackage() != "":
		return nil
	case os.Geteuid() != 0:
		return errors.New("not root")
	}
	_, err := exec.LookPath("apt-get")
	return err
}

func install(ctx context.Context, f product) error {
	if f.cachedPackage() != "" {
		return installInCache(ctx, f)
	}
	return aptInstall(ctx, f)
}
