//go:build unix

package testenv

import (
	"context"
	"io"
	"net"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCloudVariablesOfTheUserAreReplaced(t *testing.T) {
	users := []string{"AWS_PROFILE", "AWS_ENDPOINT_URL_S3", "AWS_ACCESS_KEY_ID", "AZURE_CLIENT_ID", "GOOGLE_APPLICATION_CREDENTIALS"}
	for _, name := range users {
		t.Setenv(name, "real")
	}
	replaceCloudVariables()
	for _, name := range users {
		require.NotEqual(t, "real", os.Getenv(name), name)
	}
	require.Subset(t, os.Environ(), CloudEnv())
}

func TestDynaliteSurvivesAnAbortedRequest(t *testing.T) {
	s := startForTest(t, func(ctx context.Context) (*Server, error) { return StartProgram(ctx, Dynalite()) })
	send := func(request string) string {
		conn, err := net.Dial("tcp", s.Addr())
		require.NoError(t, err, s.Log())
		defer conn.Close()
		_, err = io.WriteString(conn, request)
		require.NoError(t, err)
		require.NoError(t, conn.(*net.TCPConn).CloseWrite())
		reply, _ := io.ReadAll(conn) // A reset ends it too.
		return string(reply)
	}
	send("POST / HTTP/1.1\r\nHost: test\r\nContent-Length: 10\r\n\r\n{")
	require.Contains(t, send("GET / HTTP/1.0\r\n\r\n"), "healthy", s.Log())
}
