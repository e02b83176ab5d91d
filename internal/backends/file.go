//go:build unix

package backends

import (
	"context"
	"os"
	"path/filepath"
)

func fileBackend() Backend {
	impossible := make(map[Mistake]string)
	for _, m := range []Mistake{ClosedPort, ClosingPort, SilentServer, WrongPassword, TLSOnlyInClient, TLSOnlyInServer, Untrusted, NoCertificate, NotReady} {
		impossible[m] = "there is no server"
	}
	return Backend{
		Name: "file", Title: "files", Quick: true, Collected: "0 files were removed",
		Default: Access{Place: "distlock"},
		URL: func(a Access) (string, error) {
			if a.User == Guest {
				a.Place = Guest + "/" + a.Place
			}
			return "file://" + filepath.Join(a.Dir, a.Place), nil
		},
		start: func(_ context.Context, d *Deployment, _ Config) error {
			// A missing directory is created, unless a file has its name or its parent is read-only.
			if err := os.WriteFile(filepath.Join(d.Dir, MissingPlace), nil, 0o644); err != nil {
				return err
			}
			return os.Mkdir(filepath.Join(d.Dir, Guest), 0o555)
		},
		Mistakes: Mistakes{Impossible: impossible, Hints: map[Mistake]string{MissingRight: "director", WrongPlace: "director"}},
		Bench:    &Bench{Heading: "Files"},
	}
}
