package bucket

import (
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"unicode"

	"github.com/distlock/distlock-go/core"
)

// secretPattern matches credentials and signatures by their label, or else by their form.
const secretPattern = `(?i:\b(signature|sig|credential|access_token)=|security-token[=:] ?)[^\s&,'"]+` +
	`|[A-Za-z0-9+/%=]{100,}` + // a session token
	`|\b(eyJ|ya29\.)[\w.-]+` + // a JSON web token, or an access token of Google
	`|\bA[KS]IA[A-Z0-9]{16}` + // an access key of AWS
	`|[0-9a-f]{64}|[\w+/]{43,}=` // an HMAC-SHA256

// WithMessage adds a server's message to an error, and keeps the error's class and fix. Some servers quote the
// request. So the message loses the credentials of req, which may be nil, the further secrets, and whatever
// looks like a credential or a signature. It becomes one printable line of at most 600 characters.
func WithMessage(err error, message string, req *http.Request, secrets ...string) error {
	message = scrub(message, append(secretsOf(req), secrets...))
	if message == "" {
		return err
	}
	e := core.Explain(err)
	e.Err = fmt.Errorf("%w: %.600s", e.Err, message)
	return &e
}

// scrub returns a server's text as one line without secrets, and without a final period.
func scrub(text string, secrets []string) string {
	const hidden = "xxxxx"
	for _, secret := range secrets {
		if escaped := url.QueryEscape(secret); secret != "" {
			text = strings.NewReplacer(secret, hidden, escaped, hidden, url.QueryEscape(escaped), hidden).Replace(text)
		}
	}
	text = regexp.MustCompile(secretPattern).ReplaceAllString(text, hidden)
	words := strings.FieldsFunc(strings.ToValidUTF8(text, " "), func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) })
	return strings.TrimSuffix(strings.Join(words, " "), ".")
}

// secretsOf returns the credentials in a request. Some may be empty.
func secretsOf(req *http.Request) []string {
	if req == nil {
		return nil
	}
	_, authorization, _ := strings.Cut(req.Header.Get("Authorization"), " ")
	return []string{authorization, req.Header.Get("X-Amz-Security-Token"), req.URL.Query().Get("sig")}
}

// WithFix returns an error with another fix, which may be empty.
func WithFix(err error, fix string) error {
	e := core.Explain(err)
	e.Fix = fix
	return &e
}
