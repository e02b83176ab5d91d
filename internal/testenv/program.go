//go:build unix

package testenv

import (
	"context"
	"maps"
	"os"
	"strings"
)

// A Program describes a server that is one process on one port, and needs no file in this package.
type Program struct {
	// Name is that of the backend, in lower case. [SkipVar] may list it, and the variables DISTLOCK_NAME_BIN and
	// DISTLOCK_NAME_IMAGE choose another version of the server.
	Name string

	Command string // the name of the executable
	Debian  string // the Debian package that has it, unless there is Conda, Go or NPM
	Conda   string // its package on conda-forge, with the exact version: name=1.2.3
	Go      string // its main package, with the exact version: path@v1.2.3
	NPM     string // its package on npm, with the exact version: name@1.2.3
	Image   string // a container image with an exact version; may be empty

	// Args returns the arguments with which the server stays in the foreground, keeps its data in dir, and
	// listens on that port of 127.0.0.1.
	Args func(dir string, port int) []string

	// Env has further environment variables.
	Env map[string]string

	// Files are written to the server's directory, by name.
	Files map[string]string

	// Ready returns nil once the server at addr serves. If it is nil, an open port is enough.
	Ready func(ctx context.Context, addr string) error
}

var nodeProduct = product{
	name:         "Node.js",
	servers:      []string{"node"},
	tools:        []string{"npm"},
	binVar:       "DISTLOCK_NODE_BIN",
	searchDirs:   []string{"/opt/homebrew/bin", "/usr/local/bin"},
	condaPackage: "nodejs=26.10.0", // That of Debian 12 is too old.
	installHint:  "put node 26 or later and npm into PATH, or set DISTLOCK_NODE_BIN",
}

// StartProgram finds or installs a server, starts it, and returns when it is ready. The caller must Close it.
func StartProgram(ctx context.Context, p Program) (*Server, error) {
	IsolateFromClouds()
	env := make(map[string]string)
	maps.Copy(env, p.Env)
	prefix := "DISTLOCK_" + strings.ToUpper(p.Name)
	if p.NPM != "" && !Skipped(p.Name) && os.Getenv(prefix+"_IMAGE") == "" {
		node, err := locate(ctx, nodeProduct)
		if err != nil {
			return nil, err
		}
		env["PATH"] = node.dir + ":" + os.Getenv("PATH")
	}
	loc, err := locate(ctx, product{
		name:           p.Name,
		servers:        []string{p.Command},
		binVar:         prefix + "_BIN",
		imageVar:       prefix + "_IMAGE",
		image:          p.Image,
		debianPackages: strings.Fields(p.Debian),
		condaPackage:   p.Conda,
		goPackage:      p.Go,
		npmPackage:     p.NPM,
		nodePath:       env["PATH"],
		entrypoint:     []string{p.Command},
		installHint:    "put " + p.Command + " into PATH, or set " + prefix + "_BIN",
	})
	if err != nil {
		return nil, err
	}
	s := new(Server)
	ready := func(ctx context.Context) error {
		if p.Ready == nil {
			return nil
		}
		return p.Ready(ctx, s.Addr())
	}
	return orNil(s, s.create(ctx, p.Command, ready, func() (launcher, error) {
		return newLauncher(loc, program{env: env, files: p.Files, args: func(dir string) []string { return p.Args(dir, s.port) }})
	}))
}
