package mongodb

import (
	"context"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/binary"
	"io"
	"net"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/record"
)

// A member is a scripted member of the replica set "set".
type member struct {
	secondary bool
	onWrite   func(command bson.Raw) bson.M // returns the reply to findAndModify, or nil to close the connection
}

// store starts the member, and returns a store whose client has these parameters, and retries writes.
func (m member) store(t *testing.T, query string) *store {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go m.serve(conn)
		}
	}()
	return storeAt(t, listener.Addr().String(), query)
}

func storeAt(t *testing.T, address, query string) *store {
	// With a version of the API, the driver sends only OP_MSG.
	client, err := mongo.Connect(options.Client().ApplyURI("mongodb://" + address + "/?retryWrites=true&" + query).
		SetServerAPIOptions(options.ServerAPI(options.ServerAPIVersion1)))
	must(t, err)
	t.Cleanup(func() { disconnect(client) })
	return newStore(client.Database("app"), "locks", time.Minute)
}

func (m member) serve(conn net.Conn) {
	defer conn.Close()
	header := make([]byte, 21) // the length, the ID, the ID of the request, the opcode, the flags and the kind of section
	for {
		if _, err := io.ReadFull(conn, header); err != nil {
			return
		}
		command := make(bson.Raw, int(binary.LittleEndian.Uint32(header))-len(header))
		if _, err := io.ReadFull(conn, command); err != nil {
			return
		}
		reply := bson.M{
			"ok": 1, "setName": "set", "hosts": bson.A{conn.LocalAddr().String()}, "isWritablePrimary": !m.secondary, "secondary": m.secondary,
			"maxWireVersion": 21, "logicalSessionTimeoutMinutes": 30,
		}
		if command.Index(0).Key() == "findAndModify" {
			reply = m.onWrite(command)
		}
		if reply == nil {
			return
		}
		body, _ := bson.Marshal(reply)
		binary.LittleEndian.PutUint32(header, uint32(len(header)+len(body)))
		copy(header[8:12], header[4:8])
		conn.Write(slices.Concat(header, body))
	}
}

func swapped() bson.M { return bson.M{"ok": 1, "value": bson.M{"now": time.Now()}} }

func swap(ctx context.Context, s *store) (bool, error) {
	_, done, err := s.Swap(ctx, "lx", record.Record{Version: 1}, record.Record{Version: 2})
	return done, err
}

// A repeated swap would conflict with itself, and report that nothing has changed.
func TestAssumesMongoDriverSendsACommandOnce(t *testing.T) {
	for name, reply := range map[string]bson.M{
		"no reply":  nil,
		"step-down": {"ok": 0, "code": 189, "errmsg": "stepped down", "errorLabels": bson.A{"RetryableWriteError"}},
	} {
		var writes atomic.Int32
		s := member{onWrite: func(bson.Raw) bson.M {
			writes.Add(1)
			return reply
		}}.store(t, "")
		if _, err := swap(t.Context(), s); err == nil || writes.Load() != 1 {
			t.Errorf("%s: Swap returned %v, after %d writes", name, err, writes.Load())
		}
	}
}

// The driver's error has the server's code, from which the class follows. The store also reads the reply itself.
func TestAssumesMongoDriverFailsACommandThatNoMajorityConfirms(t *testing.T) {
	const codeWriteConcernFailed = 64
	reply := swapped()
	reply["writeConcernError"] = bson.M{"code": codeWriteConcernFailed, "errmsg": "timed out"}
	done, err := swap(t.Context(), member{onWrite: func(bson.Raw) bson.M { return reply }}.store(t, ""))
	if done || !hasCode(err, codeWriteConcernFailed) {
		t.Errorf("Swap returned %v, %v", done, err)
	}
	raw, err := bson.Marshal(reply)
	must(t, err)
	if unconfirmed(raw) == nil {
		t.Error("without the driver's error, the write would count")
	}
}

func TestAssumesMongoDriverTakesANilSessionForNone(t *testing.T) {
	s := member{onWrite: func(command bson.Raw) bson.M {
		if !command.Lookup("txnNumber").IsZero() {
			t.Errorf("the command has joined the transaction: %v", command)
		}
		return swapped()
	}}.store(t, "")
	must(t, s.db.Client().UseSession(t.Context(), func(ctx context.Context) error {
		must(t, mongo.SessionFromContext(ctx).StartTransaction())
		_, err := swap(ctx, s)
		return err
	}))
}

func TestAssumesMongoDriverTextsOfAFailedServerSelection(t *testing.T) {
	const brief = "serverSelectionTimeoutMS=50"
	for _, c := range []struct {
		store *store
		class core.ErrorClass
		text  string
	}{
		{member{secondary: true}.store(t, brief), core.NotReady, "there is no primary"},
		{member{}.store(t, brief+"&replicaSet=other"), core.Misconfigured, "correct the parameter replicaSet"},
		{member{}.store(t, brief+"&loadBalanced=true"), core.Misconfigured, "remove the parameter loadBalanced"},
		{storeAt(t, locktest.Refusing(t), brief), core.Unreachable, "Last error"},
	} {
		// The text is complete once the driver has tried the server.
		for deadline := time.Now().Add(time.Minute); ; {
			_, err := c.store.hello(t.Context())
			err = c.store.classify(err)
			if err != nil && core.Explain(err).Class == c.class && strings.Contains(err.Error(), c.text) {
				break
			}
			if time.Now().After(deadline) {
				t.Fatalf("got %v, want %q (%v)", err, c.text, c.class)
			}
		}
	}
}

// Package ocsp of the driver is experimental. It must refuse a server that omits the status which its certificate demands.
func TestAssumesMongoDriverChecksRevocationInPackageOCSP(t *testing.T) {
	statusRequest, err := asn1.Marshal([]int{5}) // RFC 7633
	must(t, err)
	address, file := serveTLS(t, pkix.Extension{Id: asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 1, 24}, Value: statusRequest})
	query := "tlsCAFile=" + url.QueryEscape(file)
	if _, err := dialerOf(t, address, query).DialContext(t.Context(), "tcp", address); err == nil || !strings.Contains(err.Error(), "OCSP") {
		t.Errorf("DialContext returned %v", err)
	}
	conn, err := dialerOf(t, address, query+"&tlsDisableCertificateRevocationCheck=true").DialContext(t.Context(), "tcp", address)
	must(t, err)
	conn.Close()
}

// A mongodb+srv: URL is validated as a mongodb: URL, so without the parameters that the driver refuses there.
func TestAssumesMongoDriverHasOnlyKnownOptionsForSRV(t *testing.T) {
	for field := range reflect.TypeFor[options.ClientOptions]().Fields() {
		name := strings.ToLower(field.Name)
		if !strings.HasPrefix(field.Name, "SRV") || field.Type.Kind() == reflect.Func {
			continue
		}
		if target, err := parse("mongodb+srv://db.example.invalid/?" + name + "=1"); err != nil || len(target.ignored) > 0 {
			t.Errorf("%s: %v; ignored: %q", field.Name, err, target.ignored)
		}
	}
}
