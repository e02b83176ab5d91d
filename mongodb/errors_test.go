package mongodb

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"log"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

func TestUntrustedCertificateEndsAWait(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(nil)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	p, err := Open(t.Context(), "mongodb://"+server.Listener.Addr().String()+"/?tls=true&serverSelectionTimeoutMS=200", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	_, err = core.Within(p.NewLock("x"), 2*time.Minute).Acquire(t.Context())
	if !errors.Is(err, fs.ErrPermission) || errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "tlsCAFile") {
		t.Errorf("Acquire returned %v", err)
	}
}

// The other members can still elect a primary.
func TestOneUntrustedMemberIsTransient(t *testing.T) {
	err := errors.New("server selection error: current topology: { Type: ReplicaSetNoPrimary, Servers: [" +
		"{ Addr: a:27017, Type: Unknown, Last error: x509: certificate has expired }, { Addr: b:27017, Type: RSSecondary }, ] }")
	if err = new(store).classify(err); driver.IsPermanent(err) {
		t.Errorf("%v is permanent", err)
	}
}

func TestLackingFeatureIsUnsupported(t *testing.T) {
	for reply, lacking := range map[*mongo.CommandError]bool{
		{Code: 303, Message: "Feature not supported: $$NOW"}: true,
		{Code: 238, Message: "fields is not implemented"}:    true,
		{Code: 303, Message: "another error of MongoDB"}:     false,
	} {
		e := core.Explain(new(store).classify(*reply))
		if refused := e.Class == core.Unsupported && e.Fix != ""; refused != lacking {
			t.Errorf("%v has the class %q and the fix %q", reply, e.Class, e.Fix)
		}
	}
}
