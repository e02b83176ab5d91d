package errclass

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/distlock/distlock-go/core"
)

// TLSHints complete the fixes of [Network] with the parameters of one backend. An empty one gets a general text.
type TLSHints struct {
	CA         string // how to name a certificate authority, such as "ca=FILE"
	ClientCert string // how to name a client certificate
	On, Off    string // how to turn TLS on and off
}

func (h TLSHints) withDefaults() TLSHints {
	const settings = "see the client's TLS settings"
	return TLSHints{CA: cmp.Or(h.CA, settings), ClientCert: cmp.Or(h.ClientCert, settings), On: cmp.Or(h.On, settings), Off: cmp.Or(h.Off, settings)}
}

// Network returns an error of the network or of TLS as a [*core.BackendError], and any other error
// with the class otherwise. It goes by the texts of Go's library and of the drivers, because gRPC, MongoDB's
// driver and others keep only those. An error that already has a class is returned unchanged, as is nil.
func Network(err error, otherwise core.ErrorClass, hints TLSHints) error {
	if _, classified := errors.AsType[*core.BackendError](err); classified || err == nil {
		return err
	}
	hints = hints.withDefaults()
	has := func(parts ...string) bool { return containsAny(err.Error(), parts) }
	switch {
	case everyAttemptHas(err, "x509: certificate is valid for", "x509: cannot validate certificate for", "x509: certificate is not valid for any names"):
		return New(core.Misconfigured, WithKind(err, fs.ErrPermission), "the certificate is for another name; connect by the name in the certificate")
	case everyAttemptHas(err, "x509: "):
		return New(core.Misconfigured, WithKind(err, fs.ErrPermission), "the server's certificate is not trusted here; name the certificate authority that signed it: %s", hints.CA)
	case everyAttemptHas(err, "tls: certificate required", "tls: bad certificate", "tls: unknown certificate", "tls: expired certificate", "tls: handshake failure"):
		return New(core.Denied, err, "the server wants a client certificate that it trusts: %s", hints.ClientCert)
	case everyAttemptHas(err, "remote error: tls: ") && !has("tls: internal error"):
		return New(core.Misconfigured, WithKind(err, fs.ErrPermission), "the server rejects the TLS settings; check its name, and the client certificate: %s", hints.ClientCert)
	case everyAttemptHas(err, "does not look like a TLS handshake", "HTTP response to HTTPS client", "server refused TLS",
		"invalid TLS negotiation response", "SSL is not enabled", "server does not support TLS"):
		return New(core.Misconfigured, err, "the server has no TLS on that port: %s", hints.Off)
	case has("no such host"):
		return New(core.Unreachable, err, "the host name is unknown; check its spelling")
	case has("lookup ") && has("dial ", "resolving"):
		return New(core.Unreachable, err, "the host name could not be resolved; is the network up?")
	case has("connection refused", "Connection refused", "actively refused"), has("dial unix") && has("no such file"):
		return New(core.Unreachable, err, "nothing listens at that address; is the server running, and is the port right?")
	case has("no route to host", "network is unreachable", "unreachable host", "unreachable network"):
		return New(core.Unreachable, err, "there is no route to that address from this machine")
	case has("EOF", "connection reset", "forcibly closed", "broken pipe", "invalid connection", "bad connection"):
		return New(core.Unreachable, err, "the server closed the connection; is it or a proxy restarting, has a proxy no server, does it expect TLS (%s), or does another program listen there?", hints.On)
	case has("i/o timeout", "deadline exceeded", "timed out", "handshake timeout"):
		return New(core.Unreachable, err, "there was no reply in time; is a firewall in the way, is the address right, is the server overloaded?")
	case has("connectex: ", "wsarecv: ", "wsasend: "): // Windows may give the reason in another language.
		return New(core.Unreachable, err, "is the server running, and is the address right?")
	}
	return New(otherwise, err, "")
}

// HTTP is [Network] for an error of package net/http, which has further texts for a connection that the server
// closes at once. An unknown error gets the class [core.Unreachable].
func HTTP(err error, hints TLSHints) error {
	if err != nil && containsAny(err.Error(), []string{"server closed idle connection", "closed network connection"}) {
		err = fmt.Errorf("%w: %w", err, io.EOF)
	}
	return Network(err, core.Unreachable, hints)
}

// everyAttemptHas reports whether the text of err has one of the parts, in each of the errors that it joins. One
// attempt among others proves nothing: with sslmode=prefer pgx tries TLS first, and reports that too.
func everyAttemptHas(err error, parts ...string) bool {
	for inner := err; inner != nil; inner = errors.Unwrap(inner) {
		if joined, ok := inner.(interface{ Unwrap() []error }); ok && strings.Contains(inner.Error(), "\n") { // errors.Join, and not a sentinel with its cause
			return !slices.ContainsFunc(joined.Unwrap(), func(err error) bool { return !everyAttemptHas(err, parts...) })
		}
	}
	return containsAny(err.Error(), parts)
}

func containsAny(text string, parts []string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}

// withoutTLSAttempts returns err without its lines about TLS, if PostgreSQL has replied to a later attempt. With
// sslmode=prefer pgx reports the expected refusal of TLS first, which distracts from the cause, such as a wrong password.
func withoutTLSAttempts(err error) error {
	var reply interface{ SQLState() string }
	if !errors.As(err, &reply) {
		return err
	}
	lines := strings.Split(err.Error(), "\n")
	others := slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return strings.HasSuffix(line, "tls error: server refused TLS connection") })
	if len(others) == len(lines) {
		return err
	}
	return rewordedError{strings.Join(others, "\n"), err}
}

// A rewordedError matches what its cause matches, but has another text.
type rewordedError struct {
	text  string
	cause error
}

func (e rewordedError) Error() string { return e.text }
func (e rewordedError) Unwrap() error { return e.cause }
