//go:build unix

package testenv

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"
)

// NewKvrocks starts a server with the protocol of Redis for one test.
func NewKvrocks(tb testing.TB) *Server {
	tb.Helper()
	return newProgram(tb, Program{
		Name: "kvrocks", Command: "kvrocks", Conda: "kvrocks=2.14.0",
		Args: func(dir string, port int) []string {
			return []string{"--bind", "127.0.0.1", "--port", strconv.Itoa(port), "--dir", dir}
		},
	})
}

// NewSeaweedFS starts a server with the protocol of S3 for one test. It has the bucket, and accepts [CloudUser].
func NewSeaweedFS(tb testing.TB, bucket string) *Server {
	tb.Helper()
	args := []string{"server", "-master.telemetry=false", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.volumeSizeLimitMB=64", "-volume.max=32",
		"-s3", "-s3.port.iceberg=0", "-s3.config=logins.json", "-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"}
	for _, part := range []string{"master", "volume", "filer"} { // Each part uses the second port of its reservation for gRPC.
		at, err := reserveAny()
		if err != nil {
			tb.Fatal(err)
		}
		tb.Cleanup(at.release)
		args = append(args, fmt.Sprintf("-%s.port=%d", part, at.port))
	}
	logins := fmt.Sprintf(`{"identities": [{"name": "anonymous", "actions": ["Admin"]},
		{"name": "test", "credentials": [{"accessKey": %q, "secretKey": %q}], "actions": ["Admin"]}]}`, CloudUser, CloudSecret)
	return newProgram(tb, Program{
		Name: "seaweedfs", Command: "weed", Conda: "seaweedfs=4.18",
		Files: map[string]string{"logins.json": logins},
		Args:  func(dir string, port int) []string { return append(args, "-dir="+dir, "-s3.port="+strconv.Itoa(port)) },
		Ready: func(ctx context.Context, addr string) error { return prepareSeaweedFS(ctx, "http://"+addr+"/"+bucket) },
	})
}

// prepareSeaweedFS creates the bucket, and returns when the server accepts writes. The first write creates a volume.
// From then on, the master delays every write until 15 s after its election, so only a second write shows that it is ready.
func prepareSeaweedFS(ctx context.Context, bucketURL string) error {
	if err := putS3(ctx, bucketURL, ""); err != nil {
		return err
	}
	if err := putS3(ctx, bucketURL+"/first", "data"); err != nil {
		return err
	}
	return putS3(ctx, bucketURL+"/second", "data")
}

// putS3 creates a bucket or an object without a login. The bucket may exist already.
func putS3(ctx context.Context, url, content string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPut, url, strings.NewReader(content))
	if err != nil {
		return err
	}
	reply, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	if reply.StatusCode != http.StatusOK && reply.StatusCode != http.StatusConflict {
		return fmt.Errorf("creating %s: %s", url, reply.Status)
	}
	return nil
}

func newProgram(tb testing.TB, p Program) *Server {
	tb.Helper()
	return startForTest(tb, func(ctx context.Context) (*Server, error) { return StartProgram(ctx, p) })
}
