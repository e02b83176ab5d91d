package mongodb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/tlsprobe"
)

// The server's error codes, by the names that its manual gives them.
const (
	codeBadValue                  = 2
	codeUserNotFound              = 11
	codeUnauthorized              = 13
	codeAuthenticationFailed      = 18
	codeCommandNotFound           = 59
	codeInvalidOptions            = 72
	codeInvalidNamespace          = 73
	codeCommandNotSupported       = 115
	codeDocumentValidationFailure = 121
	codeMajorityReadsNotEnabled   = 148
	codeCommandNotSupportedOnView = 166
	codeNotImplemented            = 238
	codeNoQueryExecutionPlans     = 291
	codeDocumentDBLacksFeature    = 303 // MongoDB has this number for another error
	codeAPIStrictError            = 323
	codeMechanismUnavailable      = 334
	codeAtlasError                = 8000 // the proxy of the shared tiers has one code for all errors
	codeNotWritablePrimary        = 10107
	codeDuplicateKey              = 11000
	codeDatabaseDifferCase        = 13297
	codeNoChangeStreams           = 40573 // has no name
)

// hasCode reports whether err is the server's error with one of these codes.
func hasCode(err error, codes ...int) bool {
	e, ok := errors.AsType[mongo.ServerError](err)
	return ok && slices.ContainsFunc(codes, e.HasErrorCode)
}

func isAtlasError(err error, text string) bool {
	e, ok := errors.AsType[mongo.ServerError](err)
	return ok && e.HasErrorCodeWithMessage(codeAtlasError, text)
}

func isUnauthorized(err error) bool {
	return hasCode(err, codeUnauthorized) || isAtlasError(err, "not allowed")
}

// lacksFeature reports whether a server that imitates MongoDB has refused a part of a command.
func lacksFeature(err error) bool {
	if hasCode(err, codeDocumentDBLacksFeature) {
		return strings.Contains(err.Error(), "not supported")
	}
	return hasCode(err, codeNotImplemented)
}

// classify adds the class and the fix to an error of the driver, and hides the secrets of the URL. err may be nil.
func (s *store) classify(err error) error {
	var fix string
	class := core.Misconfigured
	_, replied := errors.AsType[mongo.ServerError](err)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, mongo.ErrClientDisconnected):
		return fmt.Errorf("%w: the MongoDB client was disconnected; close the provider first", core.ErrClosed)
	case hasCode(err, codeAuthenticationFailed, codeMechanismUnavailable), isAtlasError(err, "auth"):
		class, fix = core.Denied, "check the user name and the password, and that authSource names the database in which the user was created"
	case hasCode(err, codeUserNotFound):
		class, fix = core.Denied, "create the user; with MONGODB-X509 its name is the subject of the client certificate, and its database is $external"
	case isUnauthorized(err):
		class, fix = core.Denied, fmt.Sprintf("log in as a user with the role readWrite on the database %q, "+
			"or with the actions find, insert, update, remove and changeStream on its collection %q", s.db.Name(), s.collection.Name())
	case hasCode(err, codeNoChangeStreams):
		class, fix = core.Unsupported, "use a replica set, or set "+core.Option("Polling").String()
	case hasCode(err, codeCommandNotSupportedOnView, codeDocumentValidationFailure, codeInvalidNamespace, codeDatabaseDifferCase):
		fix = "check the names of the database and the collection; the locks need an ordinary collection without a validator"
	case hasCode(err, codeCommandNotFound, codeCommandNotSupported, codeInvalidOptions, codeMajorityReadsNotEnabled):
		class, fix = core.Unsupported, "the locks need an ordinary collection on MongoDB 4.4.2 or later, with majority reads"
	case lacksFeature(err):
		class = core.Unsupported
		fix = "use MongoDB 4.4.2 or later, or another backend; this server lacks a feature that the locks need"
	case hasCode(err, codeNotWritablePrimary):
		class, fix = core.NotReady, "unless an election is running, connect to the whole replica set, without directConnection"
	case replied && !mongo.IsNetworkError(err), errors.Is(err, context.Canceled), driver.IsPermanent(err):
		return s.url.Scrub(err)
	default:
		return s.url.Scrub(s.checkTLS(connectionError(err, s.tlsHints())))
	}
	return s.url.Scrub(errclass.New(class, err, "%s", fix))
}

// connectionError classifies the error of a command that got no reply. When the driver finds no server, its
// stable API has the state of each server only as text.
func connectionError(err error, hints errclass.TLSHints) error {
	text := err.Error()
	if strings.Contains(text, "server selection") {
		err = errors.New(text) // It wraps a timeout, which is not the cause.
	}
	switch {
	case strings.Contains(text, "Type: RS"), strings.Contains(text, "Type: Mongos"), strings.Contains(text, "Type: Standalone"):
		return errclass.New(core.NotReady, err, "there is no primary; unless an election is running, check that a majority of the members is up")
	case strings.Contains(text, "ReplicaSetNoPrimary, Servers: []"):
		return errclass.New(core.Misconfigured, err, "the servers are not members of that replica set; correct the parameter replicaSet")
	case strings.Contains(text, "load balancing mode"):
		return errclass.New(core.Misconfigured, err, "remove the parameter loadBalanced")
	}
	return errclass.Network(err, core.Unreachable, hints)
}

// tlsHints returns how the user sets up TLS: by a URL, or in the program's own client.
func (s *store) tlsHints() errclass.TLSHints {
	hints := urlTLSHints()
	if s.url == nil {
		hints.CA += " in the client's URI, or RootCAs for SetTLSConfig"
		hints.ClientCert += " in the client's URI, or Certificates for SetTLSConfig"
		hints.On += " in the client's URI, or SetTLSConfig"
		hints.Off += " in the client's URI, and no SetTLSConfig"
	}
	return hints
}

func urlTLSHints() errclass.TLSHints {
	return errclass.TLSHints{CA: "tlsCAFile=FILE", ClientCert: "tlsCertificateKeyFile=FILE", On: "tls=true", Off: "tls=false, as the only parameter for TLS"}
}

// ping is that command as an OP_MSG.
const ping = "\x33\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\xdd\x07\x00\x00\x00\x00\x00\x00\x00" +
	"\x1e\x00\x00\x00\x10ping\x00\x01\x00\x00\x00\x02$db\x00\x06\x00\x00\x00admin\x00\x00"

// checkTLS returns err, or a permanent error if the servers of the URL disagree with it about TLS. It connects to
// them only until the first request has succeeded, so it delays no renewal.
func (s *store) checkTLS(err error) error {
	why := core.Explain(err)
	if s.clientOptions == nil || why.Class != core.Unreachable || s.checked.Load() || !strings.Contains(err.Error(), "Last error") {
		return err
	}
	probe := tlsprobe.Probe{TLS: currentTLS(s.clientOptions), Greeting: ping, Hints: s.tlsHints(), NoAlert: true}
	for _, host := range s.clientOptions.Hosts {
		name, port := lockurl.SplitHost(host)
		probe.Addrs = append(probe.Addrs, net.JoinHostPort(name, cmp.Or(port, "27017")))
	}
	if class, fix := probe.Mistake(context.Background()); class != "" {
		return errclass.New(class, why.Err, "%s", fix)
	}
	return err
}

// foreignDocument returns the permanent error for a document that cannot be decoded.
func foreignDocument(err error) error {
	return errclass.New(core.Misconfigured, fmt.Errorf("the collection has a document that is no lock: %w", err), "give the locks a collection of their own")
}
