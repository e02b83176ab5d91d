package lockurl

import (
	"context"
	"errors"
	"io/fs"
	"net/url"
	"slices"
	"strings"
	"syscall"

	"github.com/distlock/distlock-go/core"
)

// Scrub returns err, or, if its text shows a secret of the URL, an error that does not. [Open]
// calls it; a backend calls it on those errors of its driver that come later. It is safe for
// concurrent use once the parameters have been taken. A nil URL has no secrets.
//
// The new error matches what err matches, by [errors.Is]. It cannot be unwrapped to err, because that
// would lead to the secret. It keeps nothing of the text but the kind of the error and its fix: if only the
// secret were left out, a password that is a common word could be guessed from the gap.
func (u *URL) Scrub(err error) error {
	if u == nil || err == nil || !u.revealedBy(err.Error()) {
		return err
	}
	return u.hide(err, "a secret of the URL occurs in it")
}

// Hide is [URL.Scrub] for an error of a driver that was not configured by a [URL]. Besides the given secrets, it
// hides text of the form password=VALUE. A driver takes that for the value of the keyword before it, if the
// connection string has "user= password=VALUE" because a variable was not set.
func Hide(err error, secrets ...string) error {
	if err == nil {
		return nil
	}
	u := &URL{secrets: secrets}
	redactedByDriver := strings.NewReplacer("password=xxxxx", "", "password='xxxxx'", "") // as pgx does it
	switch text := err.Error(); {
	case strings.Contains(redactedByDriver.Replace(strings.ToLower(text)), "password="):
		return u.hide(err, "a password occurs in it; in a connection string, write '' for an empty value before the password")
	case u.revealedBy(text):
		return u.hide(err, "a secret may occur in it")
	}
	return err
}

// hide returns an error that has only the kind and the fix of err, and the reason for that.
func (u *URL) hide(err error, reason string) error {
	if _, done := err.(*scrubbedError); done { //nolint:errorlint // What wraps it may add a secret.
		return err
	}
	var kinds []string
	for _, kind := range slices.Concat([]error{core.ErrInvalid, core.ErrUnavailable}, u.safeErrors,
		[]error{syscall.ECONNREFUSED, context.DeadlineExceeded, context.Canceled}) {
		if errors.Is(err, kind) {
			kinds = append(kinds, kind.Error())
		}
	}
	if errors.Is(err, fs.ErrPermission) {
		kinds = append(kinds, "check the user name and the password, and the user's permissions")
	}
	text := strings.Join(append(kinds, "the rest is not shown, because "+reason), ": ")
	scrubbed := &scrubbedError{text: text, is: func(target error) bool { return errors.Is(err, target) }}
	if known, ok := errors.AsType[*core.BackendError](err); ok {
		safe := *known
		if safe.Err = scrubbed; u.revealedBy(safe.Fix) {
			safe.Fix = ""
		}
		return &safe
	}
	return scrubbed
}

// A scrubbedError keeps the original error in a closure, so that printing its fields does not
// show the original.
type scrubbedError struct {
	text string
	is   func(target error) bool
}

func (e *scrubbedError) Error() string        { return e.text }
func (e *scrubbedError) Is(target error) bool { return e.is(target) }

// Sensitive reports whether a query parameter may show a secret, so that an error must quote
// neither its name nor its value. That is so for a password, and for an unknown parameter
// after one, which may be the rest of a password with an unescaped "&".
func (u *URL) Sensitive(param string) bool {
	_, ok := u.suspects[param]
	return ok
}

// revealedBy reports whether text contains a secret, in any form in which drivers quote it.
func (u *URL) revealedBy(text string) bool {
	secrets := slices.Clone(u.secrets)
	for _, parts := range u.suspects {
		secrets = append(secrets, parts...)
	}
	return slices.ContainsFunc(secrets, func(s string) bool {
		forms := []string{s, url.PathEscape(s), url.QueryEscape(s), url.UserPassword("", s).String()[1:]}
		return s != "" && slices.ContainsFunc(forms, func(form string) bool { return strings.Contains(text, form) })
	})
}

// findSecrets records the passwords of the URL, and what may be one in a mistyped URL.
func (u *URL) findSecrets(query string, publicUser bool) {
	u.secrets = embeddedSecrets(u.Path)
	if u.User != nil {
		password, hasPassword := u.User.Password()
		if !hasPassword && publicUser {
			// The ":" was escaped by mistake, or typed without Shift.
			if i := strings.IndexAny(u.User.Username(), ":;"); i >= 0 {
				password = u.User.Username()[i+1:]
			}
		} else if !hasPassword {
			password = u.User.Username()
		}
		// As in postgres:postgres@, a password may be the name of the user, which errors show
		// anyway. To hide all of those would only tell that the two are the same.
		if !publicUser || password != u.User.Username() {
			u.secrets = append(u.secrets, password)
		}
	}
	u.suspects = map[string][]string{}
	afterSecret := false
	for pair := range strings.SplitSeq(query, "&") {
		one, _ := url.ParseQuery(pair) // The whole query has been parsed.
		for name, values := range one {
			embedded := embeddedSecrets(values[0])
			switch {
			case secretParam(name) && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz_") == "" && values[0] != "":
				u.suspects[name], afterSecret = append(u.suspects[name], values[0]), true
			case secretParam(name), afterSecret && !commonParam(name): // The name may be a secret too.
				u.suspects[name], afterSecret = append(u.suspects[name], name, values[0]), true
			case len(embedded) > 0:
				u.suspects[name], afterSecret = append(u.suspects[name], embedded...), true
			}
		}
	}
}

// embeddedSecrets returns the passwords that a wrong separator has made part of s, as in
// "app;password=x" or "require?password=x".
func embeddedSecrets(s string) []string {
	var found []string
	for field := range strings.FieldsFuncSeq(s, func(r rune) bool { return strings.ContainsRune(" ;,&?", r) }) {
		if name, value, ok := strings.Cut(field, "="); ok && secretParam(name[strings.LastIndexByte(name, '/')+1:]) {
			found = append(found, value)
		}
	}
	return found
}

// secretParam reports whether the value of a parameter is a secret, as those of libpq's
// password and sslpassword are. The switches of MySQL's driver, such as allowNativePasswords,
// and libpq's passfile are not.
func secretParam(name string) bool {
	name = strings.ToLower(name)
	if name == "passfile" || strings.HasPrefix(name, "allow") {
		return false
	}
	return strings.Contains(name, "pass") || strings.Contains(name, "secret") ||
		slices.Contains([]string{"pwd", "token", "auth_token", "access_token"}, name)
}

// commonParam reports whether a parameter is common beside a password, and so is not taken
// for a part of it.
func commonParam(name string) bool {
	return slices.Contains([]string{
		"host", "port", "user", "dbname", "sslmode", "sslcert", "sslkey", "sslrootcert", "application_name", "connect_timeout",
		"target_session_attrs", "search_path", "options", "mode", "timeout", "master_name", "addr", "skip_verify",
	}, name)
}
