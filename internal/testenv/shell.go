//go:build unix

package testenv

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
)

// Shell runs a script as the server's administrator would: as the server's user, and with its programs in PATH. The script
// starts in the server's directory, which is also HOME, and ends at the first error. The server may be stopped.
func (s *Server) Shell(ctx context.Context, script string) error {
	l, ok := s.launcher.(*processLauncher)
	if !ok {
		return fmt.Errorf("%w: a script needs a %s that is installed", ErrNeedsLocalServer, s.name)
	}
	cmd := l.command(ctx, "sh", "-euc", script)
	cmd.Env = append(cmd.Env, "PATH="+filepath.Dir(l.path)+":"+os.Getenv("PATH"))
	return runToCompletion(cmd)
}

// Shell is [Server.Shell], in which mysql and mysqldump connect to this server. It installs them if necessary.
func (m *MariaDB) Shell(ctx context.Context, script string) error {
	_, err := locate(ctx, product{
		name:           "mysqldump",
		servers:        []string{"mysqldump"},
		debianPackages: []string{"mariadb-client"},
		installHint:    "apt-get install mariadb-client",
	})
	if err != nil {
		return err
	}
	return m.Server.Shell(ctx, fmt.Sprintf("echo '[client]\nprotocol=tcp\nhost=127.0.0.1\nport=%d\nuser=root' >.my.cnf\n%s", m.port, script))
}
